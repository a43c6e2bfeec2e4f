//! The stored data keys, and encryption under them.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};
use synod_controller::{CorruptValueError, VersionedRecord};
use synod_crypto::{CipherKey, decrypt, encrypt, random};

use crate::root_key::key_id;
use crate::{RootKeys, SecretError};

pub(crate) const KEYRING_KEY: &str = "keyring";

const WRAP_CONTEXT: &str = "data key";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Keyring {
    /// Ciphertexts name a key by its index. The last key encrypts new values.
    keys: Vec<WrappedKey>,
    /// Set by a restore, until the next value is written. A daemon that lacks the root key may then
    /// start a new one. At other times, that would lock out the daemons that have the key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) restored: bool,
}

impl VersionedRecord for Keyring {
    type Key = ();

    fn parse_key(key: &str) -> Option<()> {
        (key == KEYRING_KEY).then_some(())
    }
}

impl Keyring {
    /// Returns the id of the root key that new values need.
    pub(crate) fn active_root(&self) -> Option<&str> {
        self.keys.last().map(|key| key.root.as_str())
    }

    /// Returns the id of the root key that `ciphertext` needs.
    pub(crate) fn root_of(&self, ciphertext: &Ciphertext) -> Option<&str> {
        self.keys.get(ciphertext.key).map(|key| key.root.as_str())
    }

    /// Wraps every data key that `roots` can open under `new_root`, and adds a data key. Without
    /// the new data key, an old root key and an old backup would reveal the key of future values.
    pub(crate) fn rotate(
        &mut self,
        roots: &RootKeys,
        new_root: &CipherKey,
    ) -> Result<(), SecretError> {
        for index in 0..self.keys.len() {
            if let Some(key) = self.data_key(roots, index)? {
                self.keys[index] = WrappedKey::new(new_root, &key.key)?;
            }
        }
        self.keys.push(WrappedKey::new(new_root, &random()?)?);
        Ok(())
    }

    /// Returns the key for new values, or `None` if there is none or its root key is missing.
    pub(crate) fn active_key(&self, roots: &RootKeys) -> Result<Option<DataKey>, SecretError> {
        self.keys.len().checked_sub(1).map_or(Ok(None), |index| self.data_key(roots, index))
    }

    /// Returns `None` if the root key is missing.
    pub(crate) fn decrypt(
        &self,
        roots: &RootKeys,
        context: &str,
        ciphertext: &Ciphertext,
    ) -> Result<Option<Vec<u8>>, SecretError> {
        let Some(key) = self.data_key(roots, ciphertext.key)? else { return Ok(None) };
        decrypt_text(&key.key, context, &ciphertext.data).map(Some).ok_or_else(|| damaged(context))
    }

    fn data_key(&self, roots: &RootKeys, index: usize) -> Result<Option<DataKey>, SecretError> {
        let wrapped = self.keys.get(index).ok_or_else(|| damaged(KEYRING_KEY))?;
        let Some(root) = roots.find(&wrapped.root) else { return Ok(None) };
        let key =
            decrypt_text(root, WRAP_CONTEXT, &wrapped.data).and_then(|key| key.try_into().ok());
        Ok(Some(DataKey { index, key: key.ok_or_else(|| damaged(KEYRING_KEY))? }))
    }
}

pub(crate) struct DataKey {
    index: usize,
    key: CipherKey,
}

impl DataKey {
    pub(crate) fn encrypt(
        &self,
        context: &str,
        plaintext: &[u8],
    ) -> Result<Ciphertext, SecretError> {
        Ok(Ciphertext { key: self.index, data: encrypt_text(&self.key, context, plaintext)? })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ciphertext {
    /// The index of the data key.
    key: usize,
    data: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct WrappedKey {
    /// The id of the root key. [`crate::RootKeyScanner`] searches backups for this field.
    #[serde(rename = "synod_root_key")]
    root: String,
    data: String,
}

impl WrappedKey {
    fn new(root: &CipherKey, key: &CipherKey) -> Result<Self, SecretError> {
        Ok(Self { root: key_id(root), data: encrypt_text(root, WRAP_CONTEXT, key)? })
    }
}

fn encrypt_text(key: &CipherKey, context: &str, plaintext: &[u8]) -> Result<String, SecretError> {
    Ok(BASE64_STANDARD.encode(encrypt(key, context.as_bytes(), plaintext)?))
}

fn decrypt_text(key: &CipherKey, context: &str, text: &str) -> Option<Vec<u8>> {
    decrypt(key, context.as_bytes(), &BASE64_STANDARD.decode(text).ok()?)
}

fn damaged(key: &str) -> SecretError {
    CorruptValueError::new(key, &"it fails authentication, so it was modified or moved").into()
}
