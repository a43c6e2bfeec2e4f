//! Asks the user for confirmation.

use std::io::IsTerminal;

use anyhow::{Context, Result};
use synod_operation::{Failure, FailureKind};

/// Asks whoever sits there.
pub async fn confirm(prompt: &str) -> Result<bool> {
    if !std::io::stdin().is_terminal() {
        let message = "nobody can be asked here: give --yes; nothing was removed";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    eprint!("{prompt} [y/N] ");
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // A thread of its own, which ends with the process at the latest: Ctrl-C leaves at once.
    std::thread::spawn(move || {
        let mut input = String::new();
        let result = std::io::stdin().read_line(&mut input);
        sender.send(result.map(|_| input)).ok()
    });
    let input = receiver.await.context("nobody reads the answer")?.context("it can't be read")?;
    Ok(matches!(input.trim(), "y" | "Y" | "yes"))
}
