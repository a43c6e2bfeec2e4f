//! The id and the password of a session.

use synod_base::LeaseId;

/// A session's id is that of its lease.
pub type SessionId = LeaseId;

/// The SHA-256 of a session's password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PasswordHash(pub [u8; 32]);
