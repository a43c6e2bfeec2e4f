//! Session ids and records.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_controller::VersionedRecord;
use synod_store::{Bytes, LeaseId};

use crate::keys;

pub(crate) const LOCK_DELAY_MAX: Duration = Duration::from_secs(60);

/// A session's lease, which is random. Its text has the form of a UUID: the lease id and a checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId(pub(crate) LeaseId);

impl SessionId {
    /// Returns `None` if no session can have this id.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let lease = u64::from_str_radix(&text.get(..18)?.replace('-', ""), 16).ok()?;
        Some(Self(LeaseId::new(lease))).filter(|id| id.to_string().eq_ignore_ascii_case(text))
    }

    pub(crate) fn key(self) -> Bytes {
        keys::join(keys::SESSIONS, &self.to_string())
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lease = self.0.get();
        let hex = format!("{lease:016x}{:016x}", lease.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        write!(f, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsulSession {
    pub name: String,
    pub node: String,
    /// The time after the session's end during which its keys cannot be acquired.
    pub lock_delay: Duration,
    pub behavior: SessionBehavior,
    /// Zero if the session does not expire.
    pub ttl: Duration,
    /// The TTL as the client wrote it.
    pub ttl_text: String,
    pub node_checks: Vec<String>,
    pub service_checks: Vec<String>,
}

/// The effect of a session's end on the keys that it holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SessionBehavior {
    #[default]
    Release,
    Delete,
}

impl VersionedRecord for ConsulSession {
    type Key = SessionId;

    fn parse_key(key: &str) -> Option<SessionId> {
        SessionId::parse(key.strip_prefix(keys::SESSIONS)?)
    }
}
