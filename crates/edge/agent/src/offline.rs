//! Stops instances without a daemon, by connecting to their shims.
//!
//! The store is not changed. The next daemon finds that the instances were stopped on request, and
//! starts new ones if their jobs still require it.

mod running;

use std::io;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use synod_shim::protocol::{ShimRequest, StopReason};
use synod_shim::{BlockingLink, InstanceDirectory};
use synod_sys::process::Process;

use crate::assignment_record::AssignmentRecord;
use crate::container;
use crate::last_start::remove_restored_values;
use crate::process_set::ProcessSet;
use crate::values::remove_values;

pub use running::{RunningInstance, running};

/// The longest grace period that a manifest allows. Used if an instance's own cannot be read.
const GRACE_MAX: Duration = Duration::from_secs(3600);
/// The time beyond the grace period after which the shim is killed too.
const SHIM_STOP_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoppedInstance {
    /// The instance's id.
    pub instance: String,
    pub was_running: bool,
}

/// Returns the apps that have instances on this node, running or not.
///
/// # Errors
/// Fails if the data directory cannot be read.
pub fn apps(data_dir: &Path) -> io::Result<Vec<String>> {
    InstanceDirectory::apps(data_dir)
}

/// Returns whether any instance is running on this node.
///
/// # Errors
/// Fails if the data directory cannot be read.
pub fn is_any_running(data_dir: &Path) -> io::Result<bool> {
    Ok(InstanceDirectory::all(data_dir)?.iter().any(has_shim))
}

/// Returns whether any instance of `app` is running on this node.
///
/// # Errors
/// Fails if the data directory cannot be read.
pub fn is_running(data_dir: &Path, app: &str) -> io::Result<bool> {
    Ok(InstanceDirectory::list_for_app(data_dir, app)?.iter().any(has_shim))
}

/// Returns whether the instance was started on this node and its process is gone.
#[must_use]
pub fn has_exited(data_dir: &Path, app: &str, id: &str) -> bool {
    let start_record = InstanceDirectory::new(data_dir, app, id).start_record().ok().flatten();
    start_record.is_some_and(|start_record| !Process::from(start_record.instance).is_running())
}

pub(crate) fn has_shim(directory: &InstanceDirectory) -> bool {
    let start_record = directory.start_record().ok().flatten();
    start_record.is_some_and(|start_record| Process::from(start_record.shim).is_running())
}

/// Stops all instances of an app and blocks until their processes are gone. `grace` caps each
/// instance's own grace period. Works with or without a daemon.
///
/// # Errors
/// Fails if the data directory cannot be read or a process cannot be killed. The other processes
/// are still stopped.
pub fn stop_all(
    data_dir: &Path,
    app: &str,
    grace: Option<Duration>,
) -> io::Result<Vec<StoppedInstance>> {
    let mut stops = Vec::new();
    for directory in InstanceDirectory::list_for_app(data_dir, app)? {
        // Send all stop requests before waiting for any instance.
        let processes = ProcessSet::find(&directory);
        let link = request_stop(&directory, grace).ok();
        stops.push((directory, processes, link));
    }
    let mut stopped = Vec::new();
    let mut last_error = None;
    for (directory, processes, link) in stops {
        let was_running = link.is_some();
        match wait_and_kill(&directory, processes, link, grace) {
            Ok(()) => {
                let instance = directory.app_and_id().map(|(_, id)| id).unwrap_or_default();
                stopped.push(StoppedInstance { instance, was_running });
            }
            Err(error) => last_error = Some(error),
        }
    }
    remove_restored_values(data_dir, app);
    last_error.map_or(Ok(stopped), Err)
}

/// Stops the instance in `directory` and blocks until it is gone. `grace` overrides its own grace
/// period.
///
/// # Errors
/// Fails if a process cannot be killed.
pub(crate) fn stop(directory: &InstanceDirectory, grace: Option<Duration>) -> io::Result<()> {
    let processes = ProcessSet::find(directory);
    wait_and_kill(directory, processes, request_stop(directory, grace).ok(), grace)
}

/// Waits for an instance to exit after a stop request, then kills any remaining processes.
fn wait_and_kill(
    directory: &InstanceDirectory,
    processes: Option<ProcessSet>,
    link: Option<BlockingLink>,
    grace: Option<Duration>,
) -> io::Result<()> {
    if let Some(link) = link {
        let record = directory.assignment::<AssignmentRecord>().ok().flatten();
        let own_grace = record.map_or(GRACE_MAX, |record| record.service.stop.grace);
        // Wait until the instance exits, the shim disconnects, or the timeout expires.
        link.statuses(grace.unwrap_or(own_grace) + SHIM_STOP_TIMEOUT)
            .find(|status| status.exit.is_some());
        wait_for_shim(directory);
    }
    remove_values(directory);
    processes.map_or(Ok(()), |processes| processes.kill_all(directory))?;
    container::clean_up(directory);
    Ok(())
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

/// Waits for the shim to exit, which it does after recording the instance's exit.
fn wait_for_shim(directory: &InstanceDirectory) {
    let Ok(Some(start_record)) = directory.start_record() else { return };
    let shim = Process::from(start_record.shim);
    let deadline = Instant::now() + SHIM_STOP_TIMEOUT;
    while shim.is_running() && Instant::now() < deadline {
        thread::sleep(POLL_INTERVAL);
    }
}
