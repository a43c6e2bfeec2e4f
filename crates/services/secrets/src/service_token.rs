//! The tokens with which services on Kubernetes call `$SYNOD_URL`.

use synod_base::hex;
use synod_controller::ChangeNote;
use synod_crypto::HmacKey;
use synod_store::{Revision, Store};
use synod_sys::clock::now_ms;

use crate::{SecretChange, SecretError, SecretStore, SecretValue};

/// This is not a valid name for an app, so no route or manifest can refer to its secrets.
const APP: &str = "_cluster";
const NAME: &str = "service-tokens";

/// Derives the tokens of services. The key is a secret, so every server and every backup has it.
pub struct ServiceTokenKey(HmacKey);

impl ServiceTokenKey {
    /// Reads the key, and creates it on the first call.
    ///
    /// # Errors
    /// Fails if the store is unavailable, or the root key is missing.
    pub async fn load(store: &dyn Store, secrets: &SecretStore) -> Result<Self, SecretError> {
        loop {
            if let Some(value) = secrets.current_values(APP).await?.remove(NAME) {
                let unreadable = || SecretError::Unreadable { app: APP.into(), name: NAME.into() };
                return Ok(Self(HmacKey::new(value.ok_or_else(unreadable)?.as_bytes())));
            }
            let change = SecretChange::Set(SecretValue::generate(32)?);
            let note = ChangeNote::new(None, None, now_ms());
            let prepared = secrets.prepare(APP, NAME, &change, &note).await?;
            // Another server may have created the key since the first read. From here on, the
            // transaction's conditions detect that.
            if !secrets.current_values(APP).await?.contains_key(NAME) {
                store.txn(prepared.txn).await?;
            }
        }
    }

    /// Returns a service's token. `created` is the revision that created its job's key, so a later
    /// service of the same name has another token.
    #[must_use]
    pub fn token(&self, app: &str, service: &str, created: Revision) -> String {
        hex(&self.0.sign(format!("{app}\0{service}\0{}", created.get()).as_bytes()))
    }
}
