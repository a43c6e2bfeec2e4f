//! The `--output` flag.

use clap::ValueEnum;

/// The format of a command's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// JSON, for programs
    Json,
    /// Text, for people
    #[default]
    Table,
}
