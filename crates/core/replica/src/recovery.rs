//! Recovers a member at startup from the latest intact snapshot and the log after it.
//!
//! The state starts at the snapshot. Later entries may be uncommitted, so they go to Raft, which
//! applies them as it learns the commit index. A sole voter learns it as soon as the first entry of
//! its new term is durable.
//!
//! A sole voter fails to start on corruption, since no peer can repair it. A member with peers
//! continues with the intact data, and accounts for the lost entries when it votes or campaigns.

use alloc::vec::Vec;

use synod_base::{LogPosition, Membership, Term, Time};
use synod_machine::{
    BootstrapConfig, DirectoryImage, MachineLoader, MachineOpenError, RecoveredMachine,
    RecoveryReport, StoreDirectory,
};
use synod_raft::{LogEntry, RestoredState};
use synod_wal::{DamagePolicy, FileName, WalRecovery};

use crate::options::ReplicaOptions;
use crate::output::ReplicaMachine;
use crate::replay::{apply_committed, decode_entry};

/// Reads a data directory. Returns the state machine, Raft's initial state and a report.
pub(crate) fn recover(
    now: Time,
    options: &ReplicaOptions,
    bootstrap: BootstrapConfig,
    image: &impl DirectoryImage,
) -> Result<(ReplicaMachine, RestoredState, RecoveryReport), MachineOpenError> {
    let directory = StoreDirectory::read(options.into(), bootstrap, image)?;
    let id = directory.identity().member;
    let open_log = |base: LogPosition, membership: &Membership| {
        let is_sole_voter = membership.is_only_voter(id);
        let on_corruption = if is_sole_voter { DamagePolicy::Refuse } else { DamagePolicy::Repair };
        WalRecovery::new(directory.log_config(), base, directory.files(), on_corruption)
    };
    let (mut loader, mut recovery) = MachineLoader::new(now, &directory, image, open_log)?;
    let (base, snapshot) = (loader.applied(), loader.snapshot().cloned());
    // Apply committed entries after every segment but the newest, whose entries may never have been
    // acknowledged.
    while loader.read_segment(&mut recovery)? {
        apply_committed(&mut loader, &mut recovery, id)?;
    }
    let recovered = recovery.finish()?;
    let (hard_state, lost_up_to) = (recovered.hard_state, recovered.maybe_lost);
    let RecoveredMachine { machine, entries, report } = loader.start(now, recovered);
    check_term(base, hard_state.term)?;
    let entries: Result<Vec<LogEntry>, MachineOpenError> =
        entries.into_iter().map(|entry| decode_entry(&entry)).collect();
    let membership = machine.membership().clone();
    let restored =
        RestoredState { id, hard_state, snapshot, membership, entries: entries?, lost_up_to };
    Ok((machine, restored, report))
}

/// Rejects a snapshot with a later term than the log knows. No crash can cause that: a leader sends
/// a snapshot only after the member has replied in its term, and by then the term is durable.
fn check_term(snapshot: LogPosition, known: Term) -> Result<(), MachineOpenError> {
    let LogPosition { index, term } = snapshot;
    if term <= known {
        return Ok(());
    }
    Err(MachineOpenError::ForeignSnapshot { file: FileName::Snapshot(index), term, known })
}
