//! Starting: from the newest snapshot that is intact and the log after it.
//!
//! The state begins at the snapshot. What the log holds behind it may be committed or not, so it
//! goes to the protocol core, which has it applied as it learns what is. A sole voter learns that
//! as soon as the first entry of its new term is durable.
//!
//! Damage is refused where nobody could repair it: by a sole voter. A member with peers goes on
//! with what is intact, and neither votes nor leads as if it had never had the rest.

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

/// Reads a data directory. Answers the machine, what Raft goes on from, and what was found.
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
    // What the newest segment holds may still turn out never to have been acknowledged.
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

/// No crash leaves a snapshot of a term that the log has not heard of: a leader sends none before
/// the member has answered it in its term, and by then that is durable.
fn check_term(snapshot: LogPosition, known: Term) -> Result<(), MachineOpenError> {
    let LogPosition { index, term } = snapshot;
    if term <= known {
        return Ok(());
    }
    Err(MachineOpenError::ForeignSnapshot { file: FileName::Snapshot(index), term, known })
}
