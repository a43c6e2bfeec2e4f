//! The `--output` flag.

use clap::ValueEnum;

/// How data is printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// JSON, for programs
    Json,
    /// Text, for people
    #[default]
    Table,
}
