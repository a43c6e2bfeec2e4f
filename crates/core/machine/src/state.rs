//! The state that results from the applied entries.

use synod_base::{LogPosition, Membership, Time};
use synod_keyspace::Keyspaces;
use thiserror::Error as ThisError;

use crate::options::MachineOptions;
use crate::records::RecordStore;

/// The state after one entry. Installing a snapshot replaces all of it.
#[derive(Debug)]
pub(crate) struct MachineState {
    pub(crate) keyspaces: Keyspaces,
    pub(crate) records: RecordStore,
    /// The last entry applied.
    pub(crate) applied: LogPosition,
    /// The members as of that entry.
    pub(crate) membership: Membership,
    /// The local time at which the keyspaces' clock last advanced.
    pub(crate) clock_advanced_at: Time,
}

/// The cluster's feature level is too new for this member, which must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
#[error(
    "the cluster has feature level {needed}, and this release understands {supported}: start a \
     newer one"
)]
pub struct FeatureLevelError {
    pub needed: u32,
    pub supported: u32,
}

impl FeatureLevelError {
    pub(crate) fn check(needed: u32, options: &MachineOptions) -> Result<(), Self> {
        let supported = options.feature_level;
        if needed > supported { Err(Self { needed, supported }) } else { Ok(()) }
    }
}
