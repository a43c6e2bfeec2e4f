//! The root keys that a backup's secrets need.
//!
//! `save --with-key` appends a trailer to the backup: the text of `root.key`, its length as eight
//! big-endian bytes, and [`TRAILER_MAGIC`].

use std::path::Path;

use anyhow::Result;
use synod_operation::{Failure, FailureKind};
use synod_secrets::{BackupSecrets, ROOT_KEY_FILE, RootKeys, TLS_APP};

use super::trailer::footer;

pub(super) const TRAILER_MAGIC: &[u8; 16] = b"synod-with-key-1";

/// Returns the trailer for a backup that needs the root key `id`.
pub(super) fn trailer(data_dir: &Path, id: &str) -> Result<Vec<u8>> {
    let keys = RootKeys::load(data_dir)?;
    if !keys.ids().iter().any(|known| known == id) {
        let message = format!(
            "--with-key needs root key {id}, which is not in {}; use the --data-dir of a daemon \
             that has it, or save without the key",
            data_dir.join(ROOT_KEY_FILE).display()
        );
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    let text = keys.to_text();
    Ok([text.as_bytes(), &footer(text.len() as u64, TRAILER_MAGIC)].concat())
}

/// Reads `--key-file`, which must decrypt something if the backup has secrets.
pub(super) fn read_key_file(path: &Path, secrets: &BackupSecrets) -> Result<RootKeys, Failure> {
    let refuse =
        |reason| Failure::new(FailureKind::Usage, format!("{reason}; nothing was restored"));
    let keys = RootKeys::read_file(path).map_err(|error| refuse(error.to_string()))?;
    let needed = secrets.root_keys();
    if needed.is_empty() || keys.ids().iter().any(|id| needed.contains(id)) {
        return Ok(keys);
    }
    let (needed, path) = (needed.join(", "), path.display());
    Err(refuse(format!("the backup needs root key {needed}, which is not in {path}")))
}

/// Adds `keys` to the data directory. Returns a warning if some secrets remain unreadable.
pub(super) fn install(
    keys: &RootKeys,
    data_dir: &Path,
    secrets: &BackupSecrets,
) -> Result<Option<String>> {
    if !keys.is_empty() {
        keys.add_to(data_dir)?;
    }
    let unreadable = secrets.unreadable(&RootKeys::load(data_dir)?);
    let certificates = match unreadable.iter().any(|name| name.starts_with(TLS_APP)) {
        true => " Those of `_tls` belong to certificates, which a daemon without the key replaces.",
        false => "",
    };
    Ok((!unreadable.is_empty()).then(|| {
        format!(
            "the root key of these secrets is missing here: {}\nEverything else is restored. If the \
             daemon lacks the key, run `synod secret key import FILE`, or set each secret again \
             with `synod secret set NAME --app APP`. `synod up` sets those whose value came from \
             `env` or `file`.{certificates}",
            unreadable.join(", ")
        )
    }))
}
