//! The directory that an instance owns: made if it is missing, and waited for while others have it.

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

/// From one look at a directory that others own to the next: nothing tells when it is free.
const POLL: Backoff = Backoff::from_millis(10, 1_000);

impl InstanceTask {
    /// Owns the directory of the instance's `data`, if its service has some; waits for as long as
    /// somebody else does. `None` when the instance is not wanted any more.
    pub(super) async fn lock_data_dir(
        &mut self,
        assignment: &Assignment,
        run_as: Option<&ServiceUser>,
    ) -> Result<Option<Option<DirectoryLock>>, InstanceStartError> {
        let Instance { slot, directory, .. } = *assignment.instance;
        let Some(dir) = assignment.job.spec.numbered_data_dir(slot, directory) else {
            return Ok(Some(None));
        };
        let mut delay = POLL.min;
        loop {
            let lock = create_private_dir(&dir).and_then(|()| DirectoryLock::acquire(&dir));
            match lock {
                Ok(Some(lock)) => {
                    // Only now: others that have it may be filling it.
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
                () = sleep(delay) => delay = POLL.after(delay),
            }
        }
    }
}

/// Makes the directory, for this user alone; those above it are as any.
fn create_private_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    dir.parent().map_or(Ok(()), fs::create_dir_all)?;
    DirBuilder::new().mode(0o700).create(dir)
}

/// Who owns the directory. One that another daemon runs is unknown to the commands that one asks here.
fn wait_reason(dir: &Path, data_dir: &Path) -> String {
    let holders = lock_holders(dir);
    let service = holders.iter().find_map(|&pid| {
        let (app, service) = (env_var(pid, "SYNOD_APP")?, env_var(pid, "SYNOD_SERVICE")?);
        Some(format!("service {service} of app {app}, process {pid}"))
    });
    let owner = service.or_else(|| Some(format!("process {}", holders.first()?)));
    let owner = owner.unwrap_or_else(|| "another process".to_owned());
    let shims = holders.iter().filter_map(|&pid| InstanceDirectory::from_shim_pid(pid));
    let own = fs::canonicalize(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let other = shims.filter_map(|shim| shim.data_dir()).find(|other| *other != own);
    let other = other.map(|other| format!(", under the daemon of {}", other.display()));
    let (dir, other) = (dir.display(), other.unwrap_or_default());
    one_line(&format!("waits until {dir} is free, which {owner} owns{other}"))
}
