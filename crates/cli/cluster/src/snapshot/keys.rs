//! The root keys that a backup's secrets need.
//!
//! `save --with-key` appends a trailer to the backup: the text of `root.key`, its length as eight
//! big-endian bytes, and [`TRAILER_MAGIC`]. Other backups have no trailer.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::Result;
use synod_member::Backup;
use synod_operation::{Failure, FailureKind};
use synod_secrets::{BackupSecrets, ROOT_KEY_FILE, RootKeys, TLS_APP};

const TRAILER_MAGIC: &[u8; 16] = b"synod-with-key-1";
const FOOTER_LEN: usize = 8 + TRAILER_MAGIC.len();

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
    Ok([text.as_bytes(), &(text.len() as u64).to_be_bytes(), TRAILER_MAGIC].concat())
}

/// Reads a backup, and the keys in its trailer if it has one.
pub(super) fn read_backup(path: &Path) -> Result<(Backup, RootKeys)> {
    let Some((file, len, text)) = split_trailer(path) else {
        return Ok((synod_member::read_backup(path)?, RootKeys::default()));
    };
    let backup = Backup::read(move |offset, max_len| {
        let mut bytes = vec![0; len.saturating_sub(offset).min(max_len as u64) as usize];
        file.read_exact_at(&mut bytes, offset).map(|()| bytes)
    })?;
    Ok((backup, RootKeys::read(&mut &text[..], path)?))
}

/// Returns the file, the backup's length and the keys' text. After `None`, reading the file as a
/// plain backup reports any error.
fn split_trailer(path: &Path) -> Option<(File, u64, Vec<u8>)> {
    let file = File::open(path).ok()?;
    let footer_offset = file.metadata().ok()?.len().checked_sub(FOOTER_LEN as u64)?;
    let mut footer = [0; FOOTER_LEN];
    file.read_exact_at(&mut footer, footer_offset).ok()?;
    let text_len = u64::from_be_bytes(footer.strip_suffix(TRAILER_MAGIC)?.try_into().ok()?);
    let len =
        footer_offset.checked_sub(text_len).filter(|_| text_len <= RootKeys::TEXT_BYTES_MAX)?;
    let mut text = vec![0; text_len as usize];
    file.read_exact_at(&mut text, len).ok()?;
    Some((file, len, text))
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
