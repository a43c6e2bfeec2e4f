//! This member's key, and the pinned key of each peer.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use synod_base::MemberId;
use synod_crypto::ed25519::{PublicKey, SigningKey, to_hex};
use synod_crypto::{raw_key_client_config, raw_key_server_config};
use synod_serve::LogThrottle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError, watch};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::handler::PENDING_REQUESTS_MAX;

/// The maximum size of one member's pending requests. The largest frame fits.
const REQUEST_BYTES_MAX: usize = 16 << 20;

/// The keys that authenticate inbound and outbound connections.
pub(crate) struct Keyring {
    own_tls: Mutex<(TlsAcceptor, TlsConnector)>,
    pins: Mutex<BTreeMap<MemberId, Arc<PinnedKey>>>,
    /// Rate-limits warnings about ids that have no pin.
    warnings: LogThrottle,
}

/// One member's key, and the limits shared by all its connections.
pub(crate) struct PinnedKey {
    key: PublicKey,
    is_revoked: watch::Sender<bool>,
    request_bytes: Arc<Semaphore>,
    warnings: LogThrottle,
}

/// A peer authenticated with a key that is not pinned for its member id.
#[derive(Debug, thiserror::Error)]
pub(crate) struct WrongKeyError {
    member: MemberId,
    presented: PublicKey,
    expected: Option<PublicKey>,
}

impl Keyring {
    pub(crate) fn new(key: &SigningKey, pins: &BTreeMap<MemberId, PublicKey>) -> Self {
        let pins = pins.iter().map(|(member, key)| (*member, PinnedKey::new(*key))).collect();
        Self {
            own_tls: Mutex::new(build_tls(key)),
            pins: Mutex::new(pins),
            warnings: LogThrottle::default(),
        }
    }

    pub(crate) fn set_key(&self, key: &SigningKey) {
        *self.own_tls() = build_tls(key);
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.own_tls().0.clone()
    }

    pub(crate) fn connector(&self) -> TlsConnector {
        self.own_tls().1.clone()
    }

    /// Returns the pin of `member` if it matches the `presented` key.
    pub(crate) fn check(
        &self,
        member: MemberId,
        presented: PublicKey,
    ) -> Result<Arc<PinnedKey>, WrongKeyError> {
        match self.pins().get(&member) {
            Some(pin) if pin.key == presented => Ok(pin.clone()),
            pin => Err(WrongKeyError { member, presented, expected: pin.map(|pin| pin.key) }),
        }
    }

    /// Applies `change` to the keys, and revokes the outdated pins. Returns the members whose pins
    /// were added, removed or changed.
    pub(crate) fn change_pins(
        &self,
        change: impl FnOnce(&mut BTreeMap<MemberId, PublicKey>),
    ) -> BTreeSet<MemberId> {
        let mut pins = self.pins();
        let mut keys = pins.iter().map(|(member, pin)| (*member, pin.key)).collect();
        change(&mut keys);
        let differs = |member: &MemberId| pins.get(member).map(|pin| &pin.key) != keys.get(member);
        let changed: BTreeSet<_> =
            pins.keys().chain(keys.keys()).copied().filter(differs).collect();
        for member in &changed {
            if let Some(old) = pins.remove(member) {
                old.is_revoked.send_replace(true);
            }
            pins.extend(keys.get(member).map(|key| (*member, PinnedKey::new(*key))));
        }
        changed
    }

    /// Logs a wrong key. The rate limit is per member, so that warnings about one do not hide those
    /// about another.
    pub(crate) fn log_wrong_key(&self, address: SocketAddr, error: &WrongKeyError) {
        let pin = self.pins().get(&error.member).cloned();
        let throttle = pin.as_ref().map_or(&self.warnings, |pin| &pin.warnings);
        if let Some(more) = throttle.allow(Instant::now()) {
            tracing::warn!(peer = %error.member, %address, %error, more, "a peer was refused");
        }
    }

    fn own_tls(&self) -> MutexGuard<'_, (TlsAcceptor, TlsConnector)> {
        self.own_tls.lock().expect("lock poisoned")
    }

    fn pins(&self) -> MutexGuard<'_, BTreeMap<MemberId, Arc<PinnedKey>>> {
        self.pins.lock().expect("lock poisoned")
    }
}

fn build_tls(key: &SigningKey) -> (TlsAcceptor, TlsConnector) {
    (raw_key_server_config(key).into(), raw_key_client_config(key).into())
}

impl PinnedKey {
    fn new(key: PublicKey) -> Arc<Self> {
        Arc::new(Self {
            key,
            is_revoked: watch::Sender::new(false),
            request_bytes: Arc::new(Semaphore::new(REQUEST_BYTES_MAX)),
            warnings: LogThrottle::default(),
        })
    }

    /// Waits until the pin is replaced or removed. Cancel safe.
    pub(crate) async fn revoked(&self) {
        // The sender is a part of `self`, so the channel does not close.
        let _ = self.is_revoked.subscribe().wait_for(|is_revoked| *is_revoked).await;
    }

    /// Reserves quota for a request of `len` bytes. A minimum charge also limits the number of
    /// requests.
    ///
    /// The quota is per member, because requests outlive their connection and a member could evade
    /// a per-connection limit by reconnecting.
    pub(crate) fn reserve(&self, len: usize) -> Result<OwnedSemaphorePermit, TryAcquireError> {
        let bytes = len.max(REQUEST_BYTES_MAX / PENDING_REQUESTS_MAX);
        self.request_bytes.clone().try_acquire_many_owned(bytes.try_into().unwrap_or(u32::MAX))
    }
}

impl fmt::Display for WrongKeyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the key {} was presented for member {}, ",
            to_hex(&self.presented),
            self.member
        )?;
        match &self.expected {
            Some(key) => write!(f, "whose key is {}", to_hex(key))?,
            None => f.write_str("which has no pinned key")?,
        }
        f.write_str(": check the member's address, its key file and the roster")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_key_error_names_member_and_keys() {
        let member = MemberId::new(2);
        let pins = BTreeMap::from([(member, [0xab; 32])]);
        let keyring = Keyring::new(&SigningKey::from_seed([1; 32]), &pins);
        let message = keyring.check(member, [0x0c; 32]).err().unwrap().to_string();
        let (presented, expected) = ("0c".repeat(32), "ab".repeat(32));
        let start = format!(
            "the key {presented} was presented for member {member}, whose key is {expected}"
        );
        assert!(message.starts_with(&start), "{message}");
    }
}
