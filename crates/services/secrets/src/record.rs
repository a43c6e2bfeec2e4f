//! The stored form of a secret: its history, and the ciphertexts of at most two versions.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use synod_controller::{ChangeNote, CorruptValueError, VersionedRecord};
use synod_placement::SecretBinding;
use synod_store::{KeyValue, Revision};

use crate::RootKeys;
use crate::keyring::{Ciphertext, KEYRING_KEY, Keyring};

pub const SECRETS_PREFIX: &str = "secrets/";

/// The owner of the keys of issued certificates. No app can have this name.
pub const TLS_APP: &str = "_tls";

const HISTORY_MAX: usize = 100;

/// A secret that has a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SecretInfo {
    pub name: String,
    pub version: u64,
    /// The version before the rotation in progress.
    pub previous: Option<u64>,
    pub origin: SecretOrigin,
    pub note: ChangeNote,
    /// Whether a rotation can generate the new value.
    pub generated: bool,
    /// Whether this daemon has the root key that decrypts the secret.
    pub readable: bool,
}

/// An entry in a secret's history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SecretVersion {
    pub number: u64,
    pub origin: SecretOrigin,
    pub note: ChangeNote,
}

/// The operation that created a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum SecretOrigin {
    Generate,
    /// The version records a removal, and has no value.
    Remove,
    Rotate,
    Set,
    /// An apply read the manifest's `env` or `file`.
    Source,
}

impl SecretOrigin {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Generate => "generate",
            Self::Remove => "remove",
            Self::Rotate => "rotate",
            Self::Set => "set",
            Self::Source => "source",
        }
    }
}

/// The record outlives a removal, so that version numbers are never reused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SecretRecord {
    /// Oldest first.
    pub(crate) history: Vec<SecretVersion>,
    pub(crate) current: Option<StoredValue>,
    pub(crate) previous: Option<StoredValue>,
    /// The SHA-256 of the source value that an apply last sent. It is encrypted, because a plain
    /// digest would allow guessing the value offline.
    pub(crate) source: Option<Ciphertext>,
    /// The `generate` size of the last applied manifest.
    pub(crate) generate_bytes: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredValue {
    pub(crate) version: u64,
    pub(crate) ciphertext: Ciphertext,
}

impl VersionedRecord for SecretRecord {
    /// The app and the name.
    type Key = (String, String);

    fn parse_key(key: &str) -> Option<Self::Key> {
        let (app, name) = key.strip_prefix(SECRETS_PREFIX)?.split_once('/')?;
        Some((app.to_owned(), name.to_owned()))
    }
}

impl SecretRecord {
    pub(crate) fn binding(&self) -> Option<SecretBinding> {
        let previous = self.previous.as_ref().map(|value| value.version);
        Some(SecretBinding { version: self.current.as_ref()?.version, previous })
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &StoredValue> {
        self.current.iter().chain(&self.previous)
    }

    /// Adds an entry to the history, and returns its number.
    pub(crate) fn add_version(&mut self, origin: SecretOrigin, note: &ChangeNote) -> u64 {
        let number = self.history.last().map_or(0, |last| last.number) + 1;
        self.history.push(SecretVersion { number, origin, note: note.clone() });
        if self.history.len() > HISTORY_MAX {
            let oldest = self.history[0].number;
            let is_in_use = self.values().any(|value| value.version == oldest);
            self.history.remove(usize::from(is_in_use));
        }
        number
    }
}

/// The keyring and some secrets, read from a store or a backup.
#[derive(Default)]
pub(crate) struct SecretListing {
    pub(crate) keyring: Keyring,
    /// The keyring's last modification, or zero if it does not exist.
    pub(crate) keyring_revision: Revision,
    pub(crate) secrets: Vec<((String, String), SecretRecord)>,
    /// The last modification of any of `secrets`, or zero if there are none.
    pub(crate) secrets_revision: Revision,
}

impl SecretListing {
    pub(crate) fn decode(kvs: &[Arc<KeyValue>]) -> Result<Self, CorruptValueError> {
        let mut listing = Self::default();
        for kv in kvs {
            if *kv.key == *KEYRING_KEY.as_bytes() {
                listing.keyring = Keyring::from_key_value(kv)?.1;
                listing.keyring_revision = kv.mod_revision;
            } else {
                listing.secrets.push(SecretRecord::from_key_value(kv)?);
                listing.secrets_revision = listing.secrets_revision.max(kv.mod_revision);
            }
        }
        Ok(listing)
    }

    pub(crate) fn is_readable(&self, record: &SecretRecord, roots: &RootKeys) -> bool {
        let mut ids = record.values().map(|value| self.keyring.root_of(&value.ciphertext));
        ids.all(|id| id.is_some_and(|id| roots.find(id).is_some()))
    }

    /// Returns `APP/NAME` for each secret that `roots` cannot decrypt.
    pub(crate) fn unreadable(&self, roots: &RootKeys) -> Vec<String> {
        let secrets = self.secrets.iter().filter(|(_, record)| !self.is_readable(record, roots));
        secrets.map(|((app, name), _)| format!("{app}/{name}")).collect()
    }
}

pub(crate) fn secret_key(app: &str, name: &str) -> String {
    format!("{SECRETS_PREFIX}{app}/{name}")
}

/// Returns the associated data of a value, which keeps it from being moved to another secret.
pub(crate) fn value_context(app: &str, name: &str, version: u64) -> String {
    format!("{}/{version}", secret_key(app, name))
}
