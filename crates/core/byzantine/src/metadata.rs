//! What a snapshot holds beside the keyspaces.
//!
//! A member that fetches a snapshot believes it because f + 1 members have signed its digest. So all
//! members must cut at the same checkpoints, and the rule for that reads only replicated state.

use synod_base::fields;
use synod_pbft::Ledger;

use crate::leases::LeaseDeadlines;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PbftMetadata {
    pub(crate) ledger: Ledger,
    pub(crate) deadlines: LeaseDeadlines,
}

fields!(PbftMetadata { ledger, deadlines });
