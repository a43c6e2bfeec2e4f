//! The program and the environment that this process passes on to its children.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

/// This process's environment, as far as it is UTF-8. A child must not speak to systemd in its name.
pub(crate) fn inherited_environment() -> BTreeMap<String, String> {
    let text = |(key, value): (OsString, OsString)| {
        Some((key.into_string().ok()?, value.into_string().ok()?))
    };
    std::env::vars_os().filter_map(text).filter(|(name, _)| name != "NOTIFY_SOCKET").collect()
}

/// This program, even after an upgrade has replaced its file.
pub(crate) fn current_executable() -> PathBuf {
    "/proc/self/exe".into()
}
