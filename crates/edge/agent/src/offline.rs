//! Ending instances without a daemon: by speaking to their shims.
//!
//! What the store says is not changed by this. A daemon that comes back finds the instances ended
//! as they were asked to, and starts others if their jobs still say so.

mod running;

use std::io;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use synod_shim::protocol::{ShimRequest, StopReason};
use synod_shim::{BlockingLink, InstanceDirectory};
use synod_sys::process::Process;

use crate::assignment_record::AssignmentRecord;
use crate::process_set::ProcessSet;

pub use running::{RunningInstance, running};

/// The longest grace that a manifest gives, for an instance whose own can't be read.
const GRACE_MAX: Duration = Duration::from_secs(3600);
/// How long past its grace an instance may take to be gone before its shim is killed too.
const SHIM_STOP_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// An instance that no longer runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoppedInstance {
    /// The instance's id.
    pub instance: String,
    /// Whether it was running.
    pub was_running: bool,
}

/// The apps that have instances on this node, running or not.
///
/// # Errors
/// When the data directory can't be read.
pub fn apps(data_dir: &Path) -> io::Result<Vec<String>> {
    InstanceDirectory::apps(data_dir)
}

/// Whether any instance runs on this node.
///
/// # Errors
/// When the data directory can't be read.
pub fn is_any_running(data_dir: &Path) -> io::Result<bool> {
    Ok(InstanceDirectory::all(data_dir)?.iter().any(has_shim))
}

/// Whether any instance of an app runs on this node.
///
/// # Errors
/// When the data directory can't be read.
pub fn is_running(data_dir: &Path, app: &str) -> io::Result<bool> {
    Ok(InstanceDirectory::list_for_app(data_dir, app)?.iter().any(has_shim))
}

/// Whether this instance was started on this node, and its process is gone.
#[must_use]
pub fn has_exited(data_dir: &Path, app: &str, id: &str) -> bool {
    let started = InstanceDirectory::new(data_dir, app, id).start_record().ok().flatten();
    started.is_some_and(|started| !Process::from(started.instance).is_running())
}

pub(crate) fn has_shim(directory: &InstanceDirectory) -> bool {
    let started = directory.start_record().ok().flatten();
    started.is_some_and(|started| Process::from(started.shim).is_running())
}

/// Ends every instance of an app, each with its own grace or at most `grace`, and waits until
/// nothing of them is left. Works with and without a daemon; blocks.
///
/// # Errors
/// When the data directory can't be read, or a process can't be ended; the others are.
pub fn stop_all(
    data_dir: &Path,
    app: &str,
    grace: Option<Duration>,
) -> io::Result<Vec<StoppedInstance>> {
    let mut stops = Vec::new();
    for directory in InstanceDirectory::list_for_app(data_dir, app)? {
        // All are asked before any is waited for.
        let processes = ProcessSet::find(&directory);
        let link = request_stop(&directory, grace).ok();
        stops.push((directory, processes, link));
    }
    let mut stopped = Vec::new();
    let mut failed = None;
    for (directory, processes, link) in stops {
        let was_running = link.is_some();
        match wait_and_kill(&directory, processes, link, grace) {
            Ok(()) => {
                let instance = directory.app_and_id().map(|(_, id)| id).unwrap_or_default();
                stopped.push(StoppedInstance { instance, was_running });
            }
            Err(error) => failed = Some(error),
        }
    }
    failed.map_or(Ok(stopped), Err)
}

/// Ends what runs under the shim of this directory, with `grace` from the signal to the kill, or its
/// own; blocks.
///
/// # Errors
/// When something can't be ended.
pub(crate) fn stop(directory: &InstanceDirectory, grace: Option<Duration>) -> io::Result<()> {
    let processes = ProcessSet::find(directory);
    wait_and_kill(directory, processes, request_stop(directory, grace).ok(), grace)
}

/// Waits for the end of what was asked to end, and sees to it that nothing is left.
fn wait_and_kill(
    directory: &InstanceDirectory,
    processes: Option<ProcessSet>,
    link: Option<BlockingLink>,
    grace: Option<Duration>,
) -> io::Result<()> {
    if let Some(link) = link {
        let record = directory.assignment::<AssignmentRecord>().ok().flatten();
        let own_grace = record.map_or(GRACE_MAX, |record| record.service.stop.grace);
        // Until it has ended, or its shim leaves, or does neither for too long.
        link.statuses(grace.unwrap_or(own_grace) + SHIM_STOP_TIMEOUT)
            .find(|status| status.exit.is_some());
        wait_for_shim(directory);
    }
    processes.map_or(Ok(()), |processes| processes.kill_all(directory))
}

fn request_stop(
    directory: &InstanceDirectory,
    grace: Option<Duration>,
) -> io::Result<BlockingLink> {
    let grace_ms = grace.map(|grace| grace.as_millis().try_into().unwrap_or(u64::MAX));
    BlockingLink::connect(
        directory,
        Some(ShimRequest::Stop { grace_ms, reason: StopReason::Requested }),
    )
}

/// A shim whose instance ended leaves once it has written that down.
fn wait_for_shim(directory: &InstanceDirectory) {
    let Ok(Some(started)) = directory.start_record() else { return };
    let shim = Process::from(started.shim);
    let deadline = Instant::now() + SHIM_STOP_TIMEOUT;
    while shim.is_running() && Instant::now() < deadline {
        thread::sleep(POLL_INTERVAL);
    }
}
