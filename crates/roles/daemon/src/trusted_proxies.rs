//! Chooses the proxies whose forwarding headers the gateway trusts. Without a setting, the previous
//! daemon's list is reused, so that a restart from another terminal changes nothing.

use std::fs;

use anyhow::{Context, Result};
use synod_datadir::DataDir;
use synod_operation::{Failure, FailureKind};
use synod_proxy::TrustedProxies;

/// Returns the configured list and saves it, or else loads the saved one.
pub(crate) fn choose(data_dir: &DataDir, configured: Option<&str>) -> Result<TrustedProxies> {
    let path = data_dir.path().join("gateway.trusted");
    let Some(configured) = configured else {
        let saved = fs::read_to_string(path).unwrap_or_default();
        return Ok(saved.parse().unwrap_or_default());
    };
    let trusted = parse(configured)?;
    fs::write(&path, trusted.to_string())
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(trusted)
}

pub(crate) fn parse(configured: &str) -> Result<TrustedProxies, Failure> {
    configured.parse().map_err(|error| {
        Failure::new(FailureKind::Usage, format!("the gateway's trusted proxies: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reuses_saved_list_until_changed() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data_dir =
            DataDir::resolve(Some(dir.path().to_owned())).expect("resolve data directory");
        let trusts = |configured| {
            let trusted = choose(&data_dir, configured).expect("a list");
            trusted.contains([127, 0, 0, 1].into())
        };
        assert!(!trusts(None));
        assert!(trusts(Some("127.0.0.1")));
        assert!(trusts(None));
        let error = choose(&data_dir, Some("localhost")).expect_err("a name").to_string();
        assert!(error.contains("`localhost` is not an IP address"), "{error}");
        assert!(!trusts(Some("")));
        assert!(!trusts(None));
    }
}
