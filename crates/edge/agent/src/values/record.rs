//! The on-disk record of the versions that an instance has.

use std::io;

use serde::{Deserialize, Serialize};
use synod_placement::Bindings;
use synod_shim::InstanceDirectory;
use synod_spec::Service;

use super::{SecretTexts, ValueDirectory, ValuesRemovedError};

/// The contents of `values.json`. It is written before its directory is created, so that a crash
/// leaves no unknown directory behind. New fields need a default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ValuesRecord {
    /// `None` if the service has neither files nor secrets.
    pub(crate) directory: Option<ValueDirectory>,
    /// The versions of the start, or of the last completed reload.
    #[serde(with = "synod_jobs::format")]
    pub(crate) bindings: Bindings,
    /// Whether the files may have changed since then.
    pub(crate) is_reloading: bool,
}

/// Reads the secrets of an instance. Fails if they or its files are missing.
pub(crate) fn load_secrets(
    instance: &InstanceDirectory,
    service: &Service,
) -> io::Result<SecretTexts> {
    if !ValueDirectory::is_needed(service) {
        return Ok(SecretTexts::default());
    }
    let directory = instance.values::<ValuesRecord>()?.and_then(|record| record.directory);
    let directory = directory.filter(|directory| directory.is_intact(service));
    directory.ok_or_else(|| io::Error::other(ValuesRemovedError))?.secrets()
}

/// Removes the files and secrets of an instance, and keeps its record.
pub(crate) fn remove_values(instance: &InstanceDirectory) {
    if let Ok(Some(ValuesRecord { directory: Some(directory), .. })) = instance.values()
        && let Err(error) = std::fs::remove_dir_all(directory.path())
        && error.kind() != io::ErrorKind::NotFound
    {
        let path = directory.path().display();
        tracing::warn!(%path, %error, "failed to remove the instance's files and secrets");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_is_stable() {
        let text = r#"{"directory":{"path":"/dev/shm/synod-1f","owner":[5,6]},"bindings":{"configs":{"a":{"app":"shop","name":"b","version":1}},"secrets":{"db":{"version":3,"previous":2}}},"is_reloading":true}"#;
        let record: ValuesRecord = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), text);
    }
}
