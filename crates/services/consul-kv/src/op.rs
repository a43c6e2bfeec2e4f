//! Operations on keys, their limits and their outcomes.

use crate::entry::{KvEntry, KvValue};
use crate::error::KvError;

pub const KEY_BYTES_MAX: usize = 4096;
/// The limit for one value, and for all values of a transaction together.
pub const VALUE_BYTES_MAX: usize = 512 << 10;
pub const TXN_OPS_MAX: usize = 128;

#[derive(Clone, Debug)]
pub struct KvOp {
    /// The key, or the prefix of a tree.
    pub key: String,
    pub action: KvAction,
}

/// The verbs of Consul's transactions. A number is a modify index, and a string is a session id.
#[derive(Clone, Debug)]
pub enum KvAction {
    Set(KvValue),
    /// An index of 0 requires that the key is missing.
    Cas(KvValue, u64),
    Lock(KvValue, String),
    Unlock(KvValue, String),
    Delete,
    DeleteCas(u64),
    DeleteTree,
    Get,
    GetOrEmpty,
    GetTree,
    CheckIndex(u64),
    CheckSession(String),
    CheckNotExists,
}

impl KvAction {
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.value().is_some()
            || matches!(self, Self::Delete | Self::DeleteCas(_) | Self::DeleteTree)
    }

    fn value(&self) -> Option<&KvValue> {
        match self {
            Self::Set(value)
            | Self::Cas(value, _)
            | Self::Lock(value, _)
            | Self::Unlock(value, _) => Some(value),
            _ => None,
        }
    }
}

/// The results of a transaction, or the position and reason of each operation that failed it.
pub type KvOutcome = Result<Vec<KvEntry>, Vec<(usize, KvFailure)>>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KvFailure {
    /// The key is not in the state that the operation requires.
    #[error("{0}")]
    Conflict(String),
    /// The operation is invalid in any state of the key.
    #[error("{0}")]
    Invalid(String),
}

pub(crate) fn validate(ops: &[KvOp]) -> Result<(), KvError> {
    let limit = |problem: &str, len: usize, max: usize| {
        if len > max {
            Err(KvError::TooLarge(format!("{problem} ({len} > {max})")))
        } else {
            Ok(())
        }
    };
    limit("Transaction contains too many operations", ops.len(), TXN_OPS_MAX)?;
    for op in ops {
        limit("Key has too many bytes", op.key.len(), KEY_BYTES_MAX)?;
        if op.key.is_empty() && !matches!(op.action, KvAction::DeleteTree | KvAction::GetTree) {
            return Err(KvError::MissingKey);
        }
    }
    let bytes = ops.iter().filter_map(|op| op.action.value()).map(|new| new.value.len()).sum();
    limit("Value exceeds the byte limit", bytes, VALUE_BYTES_MAX)
}
