//! Files of the user's that a rehearsal would change: what its services write and is no copy.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Result;
use synod_client::AdminClient;
use synod_isolation::is_allowed;
use synod_operation::{Failure, FailureKind};
use synod_sys::process::{descendants, written_files};

/// Where files are that no app keeps anything in.
pub(super) const SYSTEM_DIRS: [&str; 3] = ["/dev", "/proc", "/sys"];

/// Refuses an app with a service that has a file open for writing which is no copy, unless that was allowed.
pub async fn ensure_no_outside_writes(
    client: &AdminClient,
    app: &str,
    stage: &Path,
    allowed: &[String],
) -> Result<()> {
    let status = client.app(app).show().await?;
    let is_user_file = |file: &PathBuf| {
        let is_elsewhere =
            !file.starts_with(stage) && !SYSTEM_DIRS.iter().any(|dir| file.starts_with(dir));
        is_elsewhere && !is_allowed(file, allowed)
    };
    for service in &status.services {
        let pids = service.instances.iter().filter_map(|entry| entry.status.as_ref()?.pid);
        let descendant_pids = |pid| descendants(pid).into_iter().map(|entry| entry.process.pid);
        let files = pids.flat_map(|pid| descendant_pids(pid).chain([pid])).flat_map(written_files);
        let files: BTreeSet<PathBuf> = files.filter(is_user_file).collect();
        let Some(file) = files.first() else { continue };
        let (name, display) = (&service.name, file.display());
        let file_name = file.file_name().unwrap_or_default().to_string_lossy();
        let message = format!(
            "{name} writes {display}, which is no copy, so the rehearsal ends. Keep what it needs in a directory that \
             it owns (data = \"...\" in [service.{name}], and $SYNOD_DATA in the program), or let it write there with \
             --allow {file_name}"
        );
        return Err(Failure::new(FailureKind::Denied, message).into());
    }
    Ok(())
}
