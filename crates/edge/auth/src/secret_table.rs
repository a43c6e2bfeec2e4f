//! Finds the owner of an API key or a password.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use synod_crypto::{Sha256Digest, sha256};

use crate::config::parse_secret;
use crate::{AuthConfigError, Identity, SecretLookup};

/// Holds only digests, so the time of a lookup reveals neither how much of a guess was right nor
/// whether a user exists.
pub(crate) struct SecretTable(HashMap<Sha256Digest, Arc<Identity>>);

impl SecretTable {
    /// `credential` returns the bytes that a consumer presents, given its name and secret.
    pub(crate) fn new(
        consumers: &BTreeMap<String, String>,
        secrets: SecretLookup<'_>,
        credential: fn(&str, &[u8]) -> Vec<u8>,
    ) -> Result<Self, AuthConfigError> {
        let (mut current, mut all) = (HashMap::new(), HashMap::new());
        for (consumer, name) in consumers {
            let digests = parse_secret(secrets, name, |value| match value.trim_ascii() {
                [] => Err("is empty"),
                value => Ok(sha256(&credential(consumer, value))),
            })?;
            let identity = Identity::named(consumer);
            all.extend(digests.iter().map(|digest| (*digest, identity.clone())));
            if current.insert(digests[0], identity).is_some() {
                return Err(AuthConfigError::secret(name, "is also the key of another consumer"));
            }
        }
        // A current value takes precedence over another consumer's previous one.
        all.extend(current);
        Ok(Self(all))
    }

    pub(crate) fn find(&self, credential: &[u8]) -> Option<Arc<Identity>> {
        self.0.get(&sha256(credential)).cloned()
    }
}
