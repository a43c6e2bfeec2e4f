//! The `--output` flag.

use clap::ValueEnum;

/// How data is printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// JSON, for programs
    Json,
    /// Text, for people
    #[default]
    Table,
}
