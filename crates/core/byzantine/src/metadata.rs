//! The PBFT state that a snapshot stores alongside the keyspaces.
//!
//! A fetched snapshot is trusted because f + 1 members have signed its digest. So all members must
//! take snapshots at the same checkpoints, and that decision may depend only on replicated state.

use synod_base::fields;
use synod_pbft::Ledger;

use crate::leases::LeaseDeadlines;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PbftMetadata {
    pub(crate) ledger: Ledger,
    pub(crate) deadlines: LeaseDeadlines,
}

fields!(PbftMetadata { ledger, deadlines });
