//! Detects services that write to the user's real files instead of the rehearsal's copies.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Result;
use synod_client::AdminClient;
use synod_isolation::is_allowed;
use synod_operation::{Failure, FailureKind};
use synod_spec::{App, Service};
use synod_sys::process::{descendants, written_files};

/// Pseudo file systems, which hold no app data.
pub(super) const SYSTEM_DIRS: [&str; 3] = ["/dev", "/proc", "/sys"];

/// Fails if a service has a file outside `rehearsal_dir` open for writing, unless `--allow` covers
/// the file.
pub async fn ensure_no_outside_writes(
    client: &AdminClient,
    app: &App,
    rehearsal_dir: &Path,
    allowed_paths: &[String],
) -> Result<()> {
    let status = client.app(&app.name).show().await?;
    let is_user_file = |file: &PathBuf| {
        let is_elsewhere = !file.starts_with(rehearsal_dir)
            && !SYSTEM_DIRS.iter().any(|dir| file.starts_with(dir));
        is_elsewhere && !is_allowed(file, allowed_paths)
    };
    // The paths of an image are not the host's, and its bind mounts are read-only unless allowed.
    let has_image = |name| app.services.get(name).and_then(Service::image).is_some();
    for service in status.services.iter().filter(|service| !has_image(&service.name)) {
        let pids = service.instances.iter().filter_map(|entry| entry.status.as_ref()?.pid);
        let descendant_pids = |pid| descendants(pid).into_iter().map(|entry| entry.process.pid);
        let files = pids.flat_map(|pid| descendant_pids(pid).chain([pid])).flat_map(written_files);
        let files: BTreeSet<PathBuf> = files.filter(is_user_file).collect();
        let Some(file) = files.first() else { continue };
        let (name, display_path) = (&service.name, file.display());
        let file_name = file.file_name().unwrap_or_default().to_string_lossy();
        let message = format!(
            "{name} writes {display_path}, which is outside the rehearsal's copy, so the rehearsal \
             stopped. Keep its files in a directory that it owns (data = \"...\" in \
             [service.{name}], and $SYNOD_DATA in the program), or let it write there with \
             --allow {file_name}"
        );
        return Err(Failure::new(FailureKind::Denied, message).into());
    }
    Ok(())
}
