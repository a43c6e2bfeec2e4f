//! Applies committed entries and responds to their proposals.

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

/// Limits the bytes applied per step by deferring progress reports to Raft.
#[derive(Debug, Default)]
pub(crate) struct ApplyThrottle {
    /// An applied index that is withheld from Raft until the next step, so that other inputs get a
    /// turn.
    unreported: Option<LogIndex>,
    /// The time at which applying resumes.
    resume_at: Time,
    /// Bytes applied in the current step.
    bytes: usize,
    /// The limit per step, about the size of one batch from Raft.
    bytes_max: usize,
    /// Committed entries deferred while the machine waits for a record file or loads a snapshot.
    deferred: Vec<Vec<LogEntry>>,
}

impl ApplyThrottle {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.unreported.map(|_| self.resume_at)
    }

    /// Resets the byte count, and returns the index that the previous step left unreported.
    pub(crate) fn start_step(&mut self) -> Option<LogIndex> {
        self.bytes = 0;
        self.unreported.take()
    }

    /// Records that `bytes` were applied, up to `index`. Returns whether to report that to Raft
    /// now, which is the case until the step exceeds `bytes_max`.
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

/// Applies committed entries, and responds to the ones that this member proposed.
pub(crate) struct EntryApplier<'a> {
    pub(crate) machine: &'a mut ReplicaMachine,
    pub(crate) proposals: &'a mut PendingProposals,
    pub(crate) leases: &'a mut LeaseTimers,
    pub(crate) checksums: &'a mut ChecksumRecorder,
}

impl EntryApplier<'_> {
    /// # Errors
    /// Fails if an entry cannot be decoded or needs a newer feature level. The member must then
    /// halt, because skipping the entry would make its state diverge.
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
                // A local proposal still has its request, so it needs no decoding.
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
        format!(
            "failed to decode committed entry {index}: {error}; start the release that wrote it"
        )
    })
}

/// Returns the request for an entry without a command, which only advances the applied index.
pub(crate) fn noop_request(keyspaces: &Keyspaces) -> CommandRequest {
    CommandRequest {
        origin: RequestOrigin::default(),
        time: keyspaces.clock(),
        command: Command::Noop,
    }
}
