//! Determines which root keys a backup needs.

use std::collections::BTreeSet;

use synod_controller::{ControlKeyspace, VersionedRecord};
use synod_keyspace::Keyspaces;
use synod_store::{Error, KeyRange, KeyspaceId, RangeRequest};

use crate::keyring::KEYRING_KEY;
use crate::record::{SECRETS_PREFIX, SecretListing};
use crate::root_key::KEY_ID_LEN;
use crate::{RootKeys, SecretError};

/// The secrets in the state of a backup.
pub struct BackupSecrets(SecretListing);

impl BackupSecrets {
    /// # Errors
    /// Fails if a record cannot be decoded.
    pub fn read(state: &Keyspaces) -> Result<Self, SecretError> {
        let mut kvs = Vec::new();
        for request in state.keyspace_named(ControlKeyspace::NAME).into_iter().flat_map(requests) {
            kvs.extend(state.range(&request).map_err(Error::from)?.kvs);
        }
        Ok(Self(SecretListing::decode(&kvs)?))
    }

    /// Returns the ids of the root keys that the secrets need.
    #[must_use]
    pub fn root_keys(&self) -> Vec<String> {
        let values = self.0.secrets.iter().flat_map(|(_, record)| record.values());
        let ids = values.filter_map(|value| self.0.keyring.root_of(&value.ciphertext));
        BTreeSet::from_iter(ids).into_iter().map(str::to_owned).collect()
    }

    /// Returns `APP/NAME` for each secret that `roots` cannot decrypt.
    #[must_use]
    pub fn unreadable(&self, roots: &RootKeys) -> Vec<String> {
        self.0.unreadable(roots)
    }

    /// Allows a daemon of the restored store to start a new root key if it lacks the old one. The
    /// change does not depend on the available keys, because all members need the same state.
    ///
    /// # Errors
    /// Fails if the keyring cannot be written.
    pub fn mark_restored(&self, state: &mut Keyspaces) -> Result<(), synod_keyspace::Error> {
        let mut keyring = self.0.keyring.clone();
        keyring.restored = true;
        match state.keyspace_named(ControlKeyspace::NAME) {
            Some(id) if keyring.active_root().is_some() => {
                state.put_initial(id, &KEYRING_KEY.into(), keyring.encode().into())
            }
            _ => Ok(()),
        }
    }
}

/// Finds the id of the store's root key in a backup while it is streamed.
///
/// A snapshot holds each version of the keyring verbatim, oldest first, so the last id is the
/// current one. Searching for it needs neither the memory to decode the state, nor a quorum, nor
/// the help of a member, which may run an older release.
#[derive(Debug, Default)]
pub struct RootKeyScanner {
    /// The end of the input so far, in which a match may have started.
    window: Vec<u8>,
    id: Option<String>,
}

impl RootKeyScanner {
    const PREFIX: &[u8] = br#"{"synod_root_key":""#;

    pub fn push(&mut self, bytes: &[u8]) {
        self.window.extend_from_slice(bytes);
        for start in memchr::memmem::find_iter(&self.window, Self::PREFIX) {
            let id = self.window[start + Self::PREFIX.len()..].get(..KEY_ID_LEN);
            if let Some(id) = id.filter(|id| id.iter().all(u8::is_ascii_hexdigit)) {
                self.id = Some(String::from_utf8_lossy(id).into_owned());
            }
        }
        self.window.drain(..self.window.len().saturating_sub(Self::PREFIX.len() + KEY_ID_LEN));
    }

    /// Returns `None` if the store has never had a root key.
    #[must_use]
    pub fn finish(self) -> Option<String> {
        self.id
    }
}

fn requests(control: KeyspaceId) -> [RangeRequest; 2] {
    [KeyRange::prefix(SECRETS_PREFIX), KeyRange::key(KEYRING_KEY)]
        .map(|range| RangeRequest::new(control, range))
}
