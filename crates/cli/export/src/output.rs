//! Prints an export.

use anyhow::Result;
use serde_json::Value;
use synod_operation::{Failure, FailureKind};
use synod_spec::App;
use synod_term::{Exit, Terminal};

/// Fails if an export would have no services.
pub(crate) fn require_image(app: &App) -> Result<()> {
    if app.services.values().all(|service| service.image().is_none()) {
        let message =
            format!("no service of {} has an image; add `image` or `build.dockerfile`", app.name);
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    Ok(())
}

pub(crate) fn print(
    terminal: &Terminal,
    documents: &[Value],
    omissions: impl IntoIterator<Item = String>,
) -> Result<Exit> {
    let documents: Vec<_> = documents.iter().map(synod_yaml::to_yaml).collect();
    terminal.print(&documents.join("---\n"))?;
    for omission in omissions {
        terminal.error(&format!("not exported: {omission}"));
    }
    Ok(Exit::Success)
}
