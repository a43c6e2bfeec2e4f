//! Applies the committed part of a long log while startup is still reading it.
//!
//! The end of each segment records the commit index. On a sole voter, all entries before the newest
//! segment are committed.

use synod_base::{Decode, LogIndex, MemberId, decode_all};
use synod_machine::{DirectoryImage, MachineLoader, MachineOpenError};
use synod_raft::{EntryPayload, LogEntry};
use synod_wal::WalRecovery;

use crate::apply::noop_request;

/// Applies committed entries if `recovery` holds too much of the log in memory.
pub(crate) fn apply_committed(
    loader: &mut MachineLoader<'_, impl DirectoryImage>,
    recovery: &mut WalRecovery,
    member: MemberId,
) -> Result<(), MachineOpenError> {
    let entries = recovery.entries();
    if !loader.is_replay_due(entries.iter().map(|entry| entry.payload.len() as u64).sum()) {
        return Ok(());
    }
    let (applied_before, committed) = (loader.applied(), recovery.committed());
    for entry in entries {
        let LogEntry { position, payload } = decode_entry(entry)?;
        let is_sole_voter = loader.membership().is_only_voter(member);
        let is_change = matches!(payload, EntryPayload::Membership(_));
        if position.index > committed.index && (!is_sole_voter || is_change) {
            break;
        }
        apply_entry(loader, LogEntry { position, payload }, entry.payload.len())?;
    }
    loader.end_batch()?;
    if loader.applied() > applied_before {
        recovery.advance_base(loader.applied());
    }
    Ok(())
}

/// Applies the next entry, which has `len` bytes in the log.
pub(crate) fn apply_entry(
    loader: &mut MachineLoader<'_, impl DirectoryImage>,
    LogEntry { position, payload }: LogEntry,
    len: usize,
) -> Result<(), MachineOpenError> {
    let request = match payload {
        EntryPayload::Command(command) => decode(position.index, &command.bytes)?,
        EntryPayload::Membership(membership) => {
            loader.set_membership(membership);
            noop_request(loader.keyspaces())
        }
        EntryPayload::Noop => noop_request(loader.keyspaces()),
    };
    loader.apply(position, &request, len);
    Ok(())
}

/// Converts a write-ahead log entry to a Raft entry.
pub(crate) fn decode_entry(entry: &synod_wal::WalEntry) -> Result<LogEntry, MachineOpenError> {
    Ok(LogEntry {
        position: entry.position,
        payload: decode(entry.position.index, &entry.payload)?,
    })
}

fn decode<T: Decode>(index: LogIndex, bytes: &[u8]) -> Result<T, MachineOpenError> {
    decode_all(bytes).map_err(|source| MachineOpenError::UndecodableEntry { index, source })
}
