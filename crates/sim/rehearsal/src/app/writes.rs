//! Files of the user's that a rehearsal would change: what its services write and is no copy.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Result;
use synod_client::AdminClient;
use synod_isolation::is_allowed;
use synod_operation::{Failure, FailureKind};
use synod_sys::process::{descendants, written_files};

/// Where files are that no app keeps anything in.
pub(super) const OF_NOBODY: [&str; 3] = ["/dev", "/proc", "/sys"];

/// Refuses an app with a service that has a file open for writing which is no copy, unless that was allowed.
pub async fn refuse_own_files(
    client: &AdminClient,
    app: &str,
    stage: &Path,
    allowed: &[String],
) -> Result<()> {
    let status = client.app(app).show().await?;
    let is_own = |file: &PathBuf| {
        let is_elsewhere =
            !file.starts_with(stage) && !OF_NOBODY.iter().any(|dir| file.starts_with(dir));
        is_elsewhere && !is_allowed(file, allowed)
    };
    for service in &status.services {
        let pids = service.instances.iter().filter_map(|one| one.status.as_ref()?.pid);
        let below = |pid| descendants(pid).into_iter().map(|one| one.process.pid);
        let files = pids.flat_map(|pid| below(pid).chain([pid])).flat_map(written_files);
        let files: BTreeSet<PathBuf> = files.filter(is_own).collect();
        let Some(file) = files.first() else { continue };
        let (name, shown) = (&service.name, file.display());
        let short = file.file_name().unwrap_or_default().to_string_lossy();
        let message = format!(
            "{name} writes {shown}, which is no copy, so the rehearsal ends. Keep what it needs in a directory that \
             it owns (data = \"...\" in [service.{name}], and $SYNOD_DATA in the program), or let it write there with \
             --allow {short}"
        );
        return Err(Failure::new(FailureKind::Denied, message).into());
    }
    Ok(())
}
