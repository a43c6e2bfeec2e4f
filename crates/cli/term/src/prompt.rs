//! Asks the user for confirmation.

use std::io::IsTerminal;

use anyhow::{Context, Result};
use synod_operation::{Failure, FailureKind};

/// Asks whoever sits there.
pub async fn is_sure(question: &str) -> Result<bool> {
    if !std::io::stdin().is_terminal() {
        let message = "nobody can be asked here: give --yes; nothing was removed";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    eprint!("{question} [y/N] ");
    let (tell, told) = tokio::sync::oneshot::channel();
    // A thread of its own, which ends with the process at the latest: Ctrl-C leaves at once.
    std::thread::spawn(move || {
        let mut answer = String::new();
        let read = std::io::stdin().read_line(&mut answer);
        tell.send(read.map(|_| answer)).ok()
    });
    let answer = told.await.context("nobody reads the answer")?.context("it can't be read")?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}
