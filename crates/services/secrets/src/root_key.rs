//! The file `root.key`, which holds one root key per line.
//!
//! Keys are never removed from it, so the newest copy of the file opens every older backup.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use synod_crypto::{CipherKey, hmac_sha256};
use synod_sys::file::{Durability, replace};

use crate::SecretError;

/// The name of the file in the data directory.
pub const ROOT_KEY_FILE: &str = "root.key";

/// The number of hexadecimal digits in a key's id.
pub(crate) const KEY_ID_LEN: usize = 16;

const LINE_PREFIX: &str = "synod-root-key-1:";

/// A set of root keys, oldest first.
#[derive(Clone, Default)]
pub struct RootKeys(pub(crate) Vec<CipherKey>);

impl RootKeys {
    /// The most that is read of a key file, which is enough for 200,000 keys.
    pub const TEXT_BYTES_MAX: u64 = 16 << 20;

    /// Reads the keys of a data directory. A missing file has no keys.
    ///
    /// # Errors
    /// Fails if the file is unreadable or damaged.
    pub fn load(data_dir: &Path) -> Result<Self, SecretError> {
        let path = data_dir.join(ROOT_KEY_FILE);
        match path.symlink_metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            _ => Self::read_file(&path),
        }
    }

    /// # Errors
    /// Fails if the file is missing, unreadable or damaged.
    pub fn read_file(path: &Path) -> Result<Self, SecretError> {
        Self::read(&mut File::open(path).map_err(|error| file_error(path, &error))?, path)
    }

    /// Reads at least one key. `path` names the input in errors.
    ///
    /// # Errors
    /// Fails if the input is unreadable or damaged.
    pub fn read(input: &mut dyn Read, path: &Path) -> Result<Self, SecretError> {
        let mut bytes = Vec::new();
        let read = input.take(Self::TEXT_BYTES_MAX).read_to_end(&mut bytes);
        read.map_err(|error| file_error(path, &error))?;
        let text = String::from_utf8_lossy(&bytes);
        let keys: Option<Vec<_>> = text.split_whitespace().map(parse_line).collect();
        let reason =
            "it is damaged or holds no root key; use a copy from `synod secret key export`";
        keys.filter(|keys| !keys.is_empty()).map(Self).ok_or_else(|| file_error(path, &reason))
    }

    /// Durably adds the keys to those of a data directory. Returns how many were new.
    ///
    /// # Errors
    /// Fails if the file is damaged or cannot be written. It then keeps its keys.
    pub fn add_to(&self, data_dir: &Path) -> Result<usize, SecretError> {
        let path = data_dir.join(ROOT_KEY_FILE);
        // Both the daemon and commands add keys.
        let lock_path = path.with_extension("key.lock");
        let lock = File::create(&lock_path).and_then(|file| file.lock().map(|()| file));
        let _lock = lock.map_err(|error| file_error(&lock_path, &error))?;
        let mut all = Self::load(data_dir)?;
        let added = all.merge(self);
        // Follow a symbolic link, which an operator may use to keep the keys on another volume.
        let path = path.canonicalize().unwrap_or(path);
        replace(&path, all.to_text().as_bytes(), Durability::Durable)
            .map_err(|error| file_error(&path, &error))?;
        Ok(added)
    }

    /// Adds the keys of `other`. Returns how many were new.
    pub fn merge(&mut self, other: &Self) -> usize {
        let before = self.0.len();
        for key in &other.0 {
            if !self.0.contains(key) {
                self.0.push(*key);
            }
        }
        self.0.len() - before
    }

    /// Returns the content of a key file.
    #[must_use]
    pub fn to_text(&self) -> String {
        let line = |key| format!("{LINE_PREFIX}{}:{}\n", key_id(key), BASE64_STANDARD.encode(key));
        self.0.iter().map(line).collect()
    }

    #[must_use]
    pub fn ids(&self) -> Vec<String> {
        self.0.iter().map(key_id).collect()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn find(&self, id: &str) -> Option<&CipherKey> {
        self.0.iter().rfind(|key| key_id(key) == id)
    }
}

/// Returns the public name of a key, which also serves as its checksum.
pub(crate) fn key_id(key: &CipherKey) -> String {
    synod_base::hex(&hmac_sha256(key, b"synod root key id")[..KEY_ID_LEN / 2])
}

fn parse_line(line: &str) -> Option<CipherKey> {
    let (id, key) = line.strip_prefix(LINE_PREFIX)?.split_once(':')?;
    let key = BASE64_STANDARD.decode(key).ok()?.try_into().ok()?;
    (key_id(&key) == id).then_some(key)
}

pub(crate) fn file_error(path: &Path, reason: &dyn ToString) -> SecretError {
    SecretError::KeyFile { path: path.to_owned(), reason: reason.to_string() }
}
