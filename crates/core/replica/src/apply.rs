//! From a committed entry to its answer.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;

use synod_base::{LogIndex, Time, decode_all, mark};
use synod_keyspace::{Command, CommandRequest, Keyspaces, RequestOrigin};
use synod_machine::{Error, MachineResponse};
use synod_raft::{EntryPayload, LogEntry};

use crate::checksums::Checksums;
use crate::lease::LeaseTimers;
use crate::output::Machine;
use crate::proposal::Proposals;

/// How far applying has come, as the protocol core knows it.
#[derive(Debug, Default)]
pub(crate) struct Applying {
    /// Applied and not reported yet: so much was applied in one go that others come first.
    unreported: Option<LogIndex>,
    /// When it goes on.
    due: Time,
    /// Bytes applied since the last report.
    bytes: usize,
    /// About as many as the core hands out at once.
    bytes_max: usize,
    /// Committed entries that wait while the machine awaits a file of records, or loads a snapshot.
    held: Vec<Vec<LogEntry>>,
}

impl Applying {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.unreported.map(|_| self.due)
    }

    /// A step begins. Answers what the one before left unreported.
    pub(crate) fn begin_step(&mut self) -> Option<LogIndex> {
        self.bytes = 0;
        self.unreported.take()
    }

    /// Entries of so many bytes were applied, up to `index`. Answers whether the core is to hear of it now: after
    /// `bytes_max` in one step, others have their turn first.
    pub(crate) fn note(&mut self, now: Time, index: LogIndex, bytes: usize) -> bool {
        self.bytes += bytes;
        if self.bytes > self.bytes_max {
            mark!(ReplicaApplyInParts);
            self.unreported = Some(index);
            self.due = now;
        }
        self.bytes <= self.bytes_max
    }

    pub(crate) fn hold(&mut self, entries: Vec<LogEntry>) {
        self.held.push(entries);
    }

    pub(crate) fn take_held(&mut self) -> Vec<Vec<LogEntry>> {
        mem::take(&mut self.held)
    }
}

/// Applies committed entries, and answers those who proposed them here.
pub(crate) struct Applier<'a> {
    pub(crate) machine: &'a mut Machine,
    pub(crate) proposals: &'a mut Proposals,
    pub(crate) leases: &'a mut LeaseTimers,
    pub(crate) checksums: &'a mut Checksums,
}

impl Applier<'_> {
    /// # Errors
    /// Why the member must halt: skipping an entry would make its state another than the others'.
    pub(crate) fn apply_all(&mut self, now: Time, entries: Vec<LogEntry>) -> Result<(), String> {
        for entry in entries {
            self.apply(now, entry)?;
        }
        self.machine.end_batch(now);
        Ok(())
    }

    fn apply(&mut self, now: Time, entry: LogEntry) -> Result<(), String> {
        let LogEntry { position, payload } = entry;
        let (token, request) = match payload {
            EntryPayload::Command(command) => match self.proposals.take(command.token) {
                // What was proposed here is what its bytes say.
                Some(pending) => (Some(pending.token), pending.request),
                None => (None, decode(position.index, &command.bytes)?),
            },
            EntryPayload::Membership(membership) => {
                self.machine.set_membership(membership);
                (None, nothing(self.machine.keyspaces()))
            }
            EntryPayload::Noop => (None, nothing(self.machine.keyspaces())),
        };
        if let Err(newer) = self.machine.check_supported(&request.command) {
            if let Some(token) = token {
                self.machine.reply(token, Err(Error::Unknown { reason: newer.to_string() }));
            }
            return Err(newer.to_string());
        }
        let result = self.machine.apply(now, position, &request);
        self.checksums.on_applied(self.machine.keyspaces());
        if let Ok(applied) = &result
            && !applied.duplicate
        {
            self.leases.on_outcome(now, &applied.outcome);
        }
        if let Some(token) = token {
            self.machine
                .reply(token, result.map(MachineResponse::Applied).map_err(Error::Rejected));
        }
        Ok(())
    }
}

fn decode(index: LogIndex, bytes: &[u8]) -> Result<CommandRequest, String> {
    decode_all(bytes).map_err(|error| {
        format!("committed entry {index} can't be read ({error}); start the release that wrote it")
    })
}

/// What an entry without a command does to the state: its index is applied.
pub(crate) fn nothing(keyspaces: &Keyspaces) -> CommandRequest {
    CommandRequest {
        origin: RequestOrigin::default(),
        time: keyspaces.clock(),
        command: Command::Noop,
    }
}
