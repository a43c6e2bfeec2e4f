//! Prints an export.

use anyhow::Result;
use serde_json::Value;
use synod_term::{Exit, Terminal};

pub(crate) fn print(
    terminal: &Terminal,
    documents: &[Value],
    omissions: impl IntoIterator<Item = String>,
) -> Result<Exit> {
    let documents: Vec<_> = documents.iter().map(synod_yaml::to_yaml).collect();
    terminal.print(documents.join("---\n").trim_end())?;
    for omission in omissions {
        terminal.error(&format!("not exported: {omission}"));
    }
    Ok(Exit::Success)
}
