//! A key's stored form: format, digest of the rest, flags, lock index and value.

use synod_controller::CorruptValueError;
use synod_store::{Bytes, KeyValue};

use crate::keys::{self, FORMAT};
use crate::session::SessionId;

/// The length of the format and the digest. Comparing them tells whether a write would change the
/// key, without a second copy of the value in the log.
pub(crate) const FINGERPRINT_LEN: usize = 17;
const HEADER_LEN: usize = FINGERPRINT_LEN + 16;

/// The part of a key that a client writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KvValue {
    pub value: Bytes,
    pub flags: u64,
}

impl KvValue {
    pub(crate) fn encode(&self, lock_index: u64) -> Bytes {
        let mut bytes = [
            &[FORMAT; FINGERPRINT_LEN][..],
            &self.flags.to_be_bytes(),
            &lock_index.to_be_bytes(),
            &self.value,
        ]
        .concat();
        let digest = synod_crypto::sha256(&bytes[FINGERPRINT_LEN..]);
        bytes[1..FINGERPRINT_LEN].copy_from_slice(&digest[..FINGERPRINT_LEN - 1]);
        bytes.into()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KvEntry {
    pub key: String,
    pub flags: u64,
    /// The number of acquisitions since the last plain write.
    pub lock_index: u64,
    /// The holder of the lock.
    pub session: Option<SessionId>,
    pub create_index: u64,
    pub modify_index: u64,
    pub(crate) encoded: Bytes,
}

impl KvEntry {
    #[must_use]
    pub fn value(&self) -> &[u8] {
        self.encoded.get(HEADER_LEN..).unwrap_or_default()
    }

    pub(crate) fn without_value(self) -> Self {
        Self { encoded: Bytes::default(), ..self }
    }

    pub(crate) fn decode(kv: &KeyValue) -> Result<Self, CorruptValueError> {
        let number = |at: usize| kv.value.get(at..)?.first_chunk().copied().map(u64::from_be_bytes);
        let (Some(&FORMAT), Some(flags), Some(lock_index)) =
            (kv.value.first(), number(FINGERPRINT_LEN), number(FINGERPRINT_LEN + 8))
        else {
            let reason = "it is damaged, or was written by a newer synod";
            return Err(CorruptValueError::new(kv.key.to_text_lossy(), &reason));
        };
        Ok(Self {
            key: String::from_utf8_lossy(&kv.key[keys::ENTRIES.len()..]).into_owned(),
            flags,
            lock_index,
            session: kv.lease.map(SessionId),
            create_index: kv.create_revision.get(),
            modify_index: kv.mod_revision.get(),
            encoded: kv.value.clone(),
        })
    }
}
