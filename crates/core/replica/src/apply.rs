//! From a committed entry to its answer.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;

use synod_base::{LogIndex, Time, decode_all, mark};
use synod_keyspace::{Command, CommandRequest, Keyspaces, RequestOrigin};
use synod_machine::{Error, MachineResponse};
use synod_raft::{EntryPayload, LogEntry};

use crate::checksums::ChecksumRecorder;
use crate::lease::LeaseTimers;
use crate::output::ReplicaMachine;
use crate::proposal::PendingProposals;

/// How far applying has come, as the protocol core knows it.
#[derive(Debug, Default)]
pub(crate) struct ApplyThrottle {
    /// Applied and not reported yet: so much was applied in one go that others come first.
    unreported: Option<LogIndex>,
    /// When it goes on.
    resume_at: Time,
    /// Bytes applied since the last report.
    bytes: usize,
    /// About as many as the core hands out at once.
    bytes_max: usize,
    /// Committed entries that wait while the machine awaits a file of records, or loads a snapshot.
    deferred: Vec<Vec<LogEntry>>,
}

impl ApplyThrottle {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.unreported.map(|_| self.resume_at)
    }

    /// A step begins. Answers what the one before left unreported.
    pub(crate) fn start_step(&mut self) -> Option<LogIndex> {
        self.bytes = 0;
        self.unreported.take()
    }

    /// Entries of so many bytes were applied, up to `index`. Answers whether the core is to hear of it now: after
    /// `bytes_max` in one step, others have their turn first.
    pub(crate) fn record_applied(&mut self, now: Time, index: LogIndex, bytes: usize) -> bool {
        self.bytes += bytes;
        if self.bytes > self.bytes_max {
            mark!(ReplicaApplyInParts);
            self.unreported = Some(index);
            self.resume_at = now;
        }
        self.bytes <= self.bytes_max
    }

    pub(crate) fn defer(&mut self, entries: Vec<LogEntry>) {
        self.deferred.push(entries);
    }

    pub(crate) fn take_deferred(&mut self) -> Vec<Vec<LogEntry>> {
        mem::take(&mut self.deferred)
    }
}

/// Applies committed entries, and answers those who proposed them here.
pub(crate) struct EntryApplier<'a> {
    pub(crate) machine: &'a mut ReplicaMachine,
    pub(crate) proposals: &'a mut PendingProposals,
    pub(crate) leases: &'a mut LeaseTimers,
    pub(crate) checksums: &'a mut ChecksumRecorder,
}

impl EntryApplier<'_> {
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
                (None, noop_request(self.machine.keyspaces()))
            }
            EntryPayload::Noop => (None, noop_request(self.machine.keyspaces())),
        };
        if let Err(error) = self.machine.check_supported(&request.command) {
            if let Some(token) = token {
                self.machine.reply(token, Err(Error::Unknown { reason: error.to_string() }));
            }
            return Err(error.to_string());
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
pub(crate) fn noop_request(keyspaces: &Keyspaces) -> CommandRequest {
    CommandRequest {
        origin: RequestOrigin::default(),
        time: keyspaces.clock(),
        command: Command::Noop,
    }
}
