//! Creates and locks an instance's data directory and volumes.

use std::fs;
use std::io;
use std::path::Path;

use synod_base::Backoff;
use synod_jobs::Assignment;
use synod_placement::Instance;
use synod_shim::InstanceDirectory;
use synod_sys::directory_lock::{DirectoryLock, lock_holders};
use synod_sys::process::env_var;
use tokio::time::sleep;

use super::InstanceTask;
use crate::moved_data::MovedData;
use crate::one_line::one_line;
use crate::run_as::ServiceUser;
use crate::slot_paths::SlotPaths;
use crate::start_check::InstanceStartError;
use crate::volumes::{AppVolumes, create_private_dir};

/// The polling interval for a locked directory. There is no notification when a lock is released.
const LOCK_POLL_BACKOFF: Backoff = Backoff::from_millis(10, 1_000);

impl InstanceTask {
    /// Locks the instance's `data` directory, waiting while another process holds it. Returns
    /// `Some(None)` if the service has no data, and `None` if the start is cancelled.
    pub(super) async fn lock_data_dir(
        &mut self,
        assignment: &Assignment,
        run_as: Option<&ServiceUser>,
    ) -> Result<Option<Option<DirectoryLock>>, InstanceStartError> {
        let Some(()) = self.wait_while_moved(assignment).await else { return Ok(None) };
        let Instance { slot, directory, .. } = *assignment.instance;
        let Some(dir) = assignment.job.spec.numbered_data_dir(slot, directory) else {
            return Ok(Some(None));
        };
        let to_error = |source| InstanceStartError::DataUnavailable { dir: dir.clone(), source };
        let Some(lock) = self.wait_for_lock(&dir, wait_reason).await.map_err(to_error)? else {
            return Ok(None);
        };
        // Change the owner only under the lock, because the previous holder may have been writing
        // files.
        run_as.map_or(Ok(()), |run_as| run_as.prepare_data_dir(&dir))?;
        Ok(Some(Some(lock)))
    }

    /// Waits while another node has the slot's directory or volumes. Returns `None` if the start is
    /// cancelled.
    async fn wait_while_moved(
        &mut self,
        Assignment { instance, job, .. }: &Assignment,
    ) -> Option<()> {
        if self.context.programs.is_none() || !job.spec.has_local_data() {
            return Some(());
        }
        let paths = SlotPaths::of(&job.app, &job.spec, instance.slot, instance.directory);
        let paths = paths.resolve(&self.context.data_dir);
        let moved = MovedData::new(&self.context.data_dir);
        loop {
            let reason = match moved.destination(&paths) {
                Ok(None) => return Some(()),
                Ok(Some(node)) => format!(
                    "its data was moved to node {node}; stop the service, and run `synod data move \
                     {}/{} --slot {} --to {node}`",
                    job.app, job.spec.name, instance.slot
                ),
                Err(error) => error.to_string(),
            };
            self.status.reason = Some(one_line(&reason));
            self.report_status();
            tokio::select! {
                biased;
                () = self.start_cancelled() => return None,
                // `synod data release` changes the record without notifying instances.
                () = sleep(LOCK_POLL_BACKOFF.max) => {}
            }
        }
    }

    /// Locks the instance's exclusive volumes. Returns `None` if the start is cancelled.
    pub(super) async fn lock_volumes(
        &mut self,
        assignment: &Assignment,
    ) -> Result<Option<()>, InstanceStartError> {
        let volumes = AppVolumes::new(&self.context.data_dir, &self.app);
        for dir in volumes.exclusive(&assignment.job.spec, assignment.instance.slot) {
            let reason = |dir: &Path, _: &Path| {
                let name = dir.file_name().unwrap_or_default().display();
                one_line(&format!("waiting for volume {name}, which another instance writes to"))
            };
            let lock = self.wait_for_lock(&dir, reason).await;
            match lock.map_err(|source| InstanceStartError::MountUnavailable { dir, source })? {
                Some(lock) => self.volume_locks.push(lock),
                None => return Ok(None),
            }
        }
        Ok(Some(()))
    }

    /// Creates and locks `dir`. `reason` describes the wait, given `dir` and the daemon's directory.
    async fn wait_for_lock(
        &mut self,
        dir: &Path,
        reason: fn(&Path, &Path) -> String,
    ) -> io::Result<Option<DirectoryLock>> {
        let mut delay = LOCK_POLL_BACKOFF.min;
        loop {
            create_private_dir(dir)?;
            if let Some(lock) = DirectoryLock::acquire(dir)? {
                return Ok(Some(lock));
            }
            self.status.reason = Some(reason(dir, &self.context.data_dir));
            self.report_status();
            tokio::select! {
                biased;
                () = self.start_cancelled() => return Ok(None),
                () = sleep(delay) => delay = LOCK_POLL_BACKOFF.after(delay),
            }
        }
    }
}

/// Describes the process that holds the lock. Names its daemon if that is another one, since this
/// daemon's commands do not show it.
fn wait_reason(dir: &Path, data_dir: &Path) -> String {
    let holders = lock_holders(dir);
    let service = holders.iter().find_map(|&pid| {
        let (app, service) = (env_var(pid, "SYNOD_APP")?, env_var(pid, "SYNOD_SERVICE")?);
        Some(format!("service {service} of app {app}, process {pid}"))
    });
    let owner = service.or_else(|| Some(format!("process {}", holders.first()?)));
    let owner = owner.unwrap_or_else(|| "another process".to_owned());
    let shims = holders.iter().filter_map(|&pid| InstanceDirectory::from_shim_pid(pid));
    let own_data_dir = fs::canonicalize(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let other_daemon =
        shims.filter_map(|shim| shim.data_dir()).find(|other_daemon| *other_daemon != own_data_dir);
    let other_daemon = other_daemon
        .map(|other_daemon| format!(", under the daemon of {}", other_daemon.display()));
    let (dir, other_daemon) = (dir.display(), other_daemon.unwrap_or_default());
    one_line(&format!("waiting for {dir}, which {owner} has locked{other_daemon}"))
}
