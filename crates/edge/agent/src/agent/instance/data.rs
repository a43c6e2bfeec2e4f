//! Creates and locks an instance's data directory.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use synod_base::Backoff;
use synod_jobs::Assignment;
use synod_placement::Instance;
use synod_shim::InstanceDirectory;
use synod_sys::directory_lock::{DirectoryLock, lock_holders};
use synod_sys::process::env_var;
use tokio::time::sleep;

use super::InstanceTask;
use crate::one_line::one_line;
use crate::run_as::ServiceUser;
use crate::start_check::InstanceStartError;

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
        let Instance { slot, directory, .. } = *assignment.instance;
        let Some(dir) = assignment.job.spec.numbered_data_dir(slot, directory) else {
            return Ok(Some(None));
        };
        let mut delay = LOCK_POLL_BACKOFF.min;
        loop {
            let lock = create_private_dir(&dir).and_then(|()| DirectoryLock::acquire(&dir));
            match lock {
                Ok(Some(lock)) => {
                    // Change the owner only under the lock, because the previous holder may have
                    // been writing files.
                    run_as.map_or(Ok(()), |run_as| run_as.prepare_data_dir(&dir))?;
                    return Ok(Some(Some(lock)));
                }
                Ok(None) => {}
                Err(source) => return Err(InstanceStartError::DataUnavailable { dir, source }),
            }
            self.status.reason = Some(wait_reason(&dir, &self.context.data_dir));
            self.report_status();
            tokio::select! {
                biased;
                () = self.start_cancelled() => return Ok(None),
                () = sleep(delay) => delay = LOCK_POLL_BACKOFF.after(delay),
            }
        }
    }
}

/// Creates the directory with mode 0700, and its parents with the default mode.
fn create_private_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    dir.parent().map_or(Ok(()), fs::create_dir_all)?;
    DirBuilder::new().mode(0o700).create(dir)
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
