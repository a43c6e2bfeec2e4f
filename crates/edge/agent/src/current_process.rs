//! The program and the environment that this process passes on to its children.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

/// Returns this process's UTF-8 environment variables. Omits `NOTIFY_SOCKET`, so that a child
/// cannot notify systemd on the daemon's behalf.
pub(crate) fn inherited_environment() -> BTreeMap<String, String> {
    let text = |(key, value): (OsString, OsString)| {
        Some((key.into_string().ok()?, value.into_string().ok()?))
    };
    std::env::vars_os().filter_map(text).filter(|(name, _)| name != "NOTIFY_SOCKET").collect()
}

/// Returns a path to the current executable that stays valid after an upgrade replaces the file.
pub(crate) fn current_executable() -> PathBuf {
    "/proc/self/exe".into()
}
