//! Confirmation prompts.

use std::io::IsTerminal;

use anyhow::{Context, Result};
use synod_operation::{Failure, FailureKind};

/// Prompts for yes or no. Fails if stdin is not a terminal.
pub async fn confirm(prompt: &str) -> Result<bool> {
    if !std::io::stdin().is_terminal() {
        let message = "cannot confirm without a terminal: pass --yes; nothing was removed";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    eprint!("{prompt} [y/N] ");
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // Read on a detached thread, so that Ctrl-C exits without waiting for input.
    std::thread::spawn(move || {
        let mut input = String::new();
        let result = std::io::stdin().read_line(&mut input);
        sender.send(result.map(|_| input)).ok()
    });
    let input = receiver
        .await
        .context("the prompt thread exited")?
        .context("failed to read standard input")?;
    Ok(matches!(input.trim(), "y" | "Y" | "yes"))
}
