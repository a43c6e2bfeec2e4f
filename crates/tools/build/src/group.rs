//! Waits for the process group of a build or test command.

use std::time::Duration;

use synod_sys::process::signal_group;
use synod_sys::signal::Signal;

/// The kernel sends no notification when a group becomes empty.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits for all processes of a group. A signalled shell exits immediately, while its children may
/// still be cleaning up.
pub async fn wait_until_empty(group: u32) {
    // SIGCONT does not affect a running process, and lets a stopped one exit.
    let resume = Signal::parse("CONT").expect("CONT is a standard signal");
    while signal_group(group, resume).unwrap_or(false) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
