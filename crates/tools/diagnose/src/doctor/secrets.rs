//! Checks of the root key and of rotations. They report nothing where there are no secrets.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use synod_client::AdminClient;
use synod_secrets::{ROOT_KEY_FILE, RootKeyStatus, RootKeys};

use super::DoctorFinding;

/// Reads do not return without a quorum, which another check reports.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks that the key file of a data directory is intact and private, if there is one.
#[must_use]
pub fn check_key_file(data_dir: &Path) -> Option<DoctorFinding> {
    if let Err(error) = RootKeys::load(data_dir) {
        return Some(DoctorFinding::bad("key-file", error.to_string()));
    }
    let path = data_dir.join(ROOT_KEY_FILE);
    let (mode, path) = (path.metadata().ok()?.permissions().mode() & 0o777, path.display());
    Some(if mode & 0o077 != 0 {
        let detail = format!("mode {mode:o} opens it to other users; run `chmod 600 {path}`");
        DoctorFinding::bad("key-file", detail)
    } else {
        DoctorFinding::good("key-file", format!("only its owner can read {path}"))
    })
}

/// Checks a daemon's secrets. A server, an older daemon and a daemon on etcd have none.
pub async fn check(client: &AdminClient) -> Vec<DoctorFinding> {
    let status = tokio::time::timeout(READ_TIMEOUT, client.show_root_key()).await;
    let Ok(Ok(RootKeyStatus { id: Some(id), unreadable })) = status else { return Vec::new() };
    let key = if unreadable.is_empty() {
        DoctorFinding::good(
            "root-key",
            format!("the daemon can decrypt all secrets; the key is {id}"),
        )
    } else {
        let detail = format!(
            "the daemon lacks the key of {}; run `synod secret key import FILE`, or set them again",
            unreadable.join(", ")
        );
        DoctorFinding::bad("root-key", detail)
    };
    let rotations = check_rotations(client).await;
    let unknown = |error| DoctorFinding::warning("rotations", format!("unknown: {error:#}"));
    vec![key, rotations.unwrap_or_else(unknown)]
}

async fn check_rotations(client: &AdminClient) -> Result<DoctorFinding> {
    let mut commands = Vec::new();
    for overview in client.list_apps().await? {
        let app = overview.app;
        let secrets = client.app(&app).list_secrets().await?.secrets;
        for secret in secrets.iter().filter(|secret| secret.info.previous.is_some()) {
            commands
                .push(format!("`synod secret rotate {} --finish --app {app}`", secret.info.name));
        }
    }
    if commands.is_empty() {
        return Ok(DoctorFinding::good("rotations", "no running app has an unfinished rotation"));
    }
    let detail = format!("services get previous values until you run {}", commands.join(", "));
    Ok(DoctorFinding::warning("rotations", detail))
}
