//! Process groups that a command started: of a build, or of the command of a test.

use std::time::Duration;

use synod_sys::process::signal_group;
use synod_sys::signal::Signal;

/// How often to look whether all of a group have ended. Nobody tells of that.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits for the rest of a group. A shell dies of a signal at once, while the program below it cleans up.
pub async fn wait_until_empty(group: u32) {
    // The signal does nothing to a process that runs, and lets a stopped one end.
    let resume = Signal::parse("CONT").expect("every system has it");
    while signal_group(group, resume).unwrap_or(false) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
