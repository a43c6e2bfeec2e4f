//! Executes decided batches: applies their calls to the state machine and collects the results.
//!
//! Execution must produce the same bytes on every honest member, so it reads only replicated state
//! and the agreed time. Clients may be faulty, so no call may crash a member.

use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{Bytes, LeaseId, LogIndex, LogPosition, Term, Time, decode_all};
use synod_keyspace::{
    Command, CommandOutcome, CommandRequest, Error, KeyspaceStats, Keyspaces, LeaseExpiry,
    RequestOrigin,
};
use synod_machine::Machine;
use synod_pbft::{AccessLevel, BatchExecution, PbftMessage, PbftOperation, RequestVerdict};

use crate::budget::{ReadBudgets, ReadUsage, estimated_size};
use crate::call::{CallResult, LeaseTime, PbftCall, PbftCallError, PbftResponse};
use crate::events;
use crate::leases::LeaseDeadlines;
use crate::metadata::PbftMetadata;

/// The keyspace of the etcd API and of `synod kv`. It is created at bootstrap, along with the one
/// for etcd's users, because a read-only member or client could not create it.
pub const KEYSPACE: &str = "etcd";
const USERS_KEYSPACE: &str = "etcd-auth";
pub const QUOTA_BYTES: u64 = 2 << 30;

/// Enables all features except streams. Their record files have only non-cryptographic checksums,
/// so a faulty member could forge them during a state transfer.
const FEATURE_LEVEL: u32 = 3;

/// The most leases that one entry expires.
const EXPIRY_BATCH_MAX: usize = 1000;

/// The approximate size of a batch's certificates, in memory and in the journal.
const BATCH_OVERHEAD_BYTES: u64 = 1024;

/// Executes batches. Holds the replicated state that is outside the keyspaces and the ledger.
#[derive(Debug, Default)]
pub(crate) struct BatchExecutor {
    deadlines: LeaseDeadlines,
    /// Bytes of the batches since the last checkpoint at which a snapshot was due.
    bytes_since_snapshot: u64,
}

#[derive(Debug)]
pub(crate) struct BatchOutcome {
    /// One response per admitted request.
    pub(crate) responses: Vec<PbftResponse>,
    /// Set if a snapshot is due after this batch.
    pub(crate) metadata: Option<PbftMetadata>,
}

/// The state borrowed while executing one batch.
struct BatchContext<'a> {
    machine: &'a mut Machine<PbftMessage>,
    deadlines: &'a mut LeaseDeadlines,
    now: Time,
    /// The consensus clock, which is the same on all members. `now` is the local monotonic time.
    agreed_time: Time,
}

impl BatchExecutor {
    /// Creates an executor from a snapshot's lease deadlines.
    pub(crate) fn new(deadlines: LeaseDeadlines) -> Self {
        Self { deadlines, bytes_since_snapshot: 0 }
    }

    /// Returns the agreed time at which the next lease expires.
    pub(crate) fn next_expiry(&self) -> Option<Time> {
        self.deadlines.first()
    }

    pub(crate) fn execute(
        &mut self,
        now: Time,
        machine: &mut Machine<PbftMessage>,
        execution: &BatchExecution,
    ) -> BatchOutcome {
        self.bytes_since_snapshot += execution.size as u64 + BATCH_OVERHEAD_BYTES;
        let mut context = BatchContext {
            machine,
            deadlines: &mut self.deadlines,
            now,
            agreed_time: execution.time,
        };
        if context.machine.applied().index == LogIndex::ZERO {
            context.bootstrap();
        }
        context.expire_leases();
        let mut budgets = ReadBudgets::default();
        let respond = |(request, verdict): &(synod_pbft::SignedRequest, RequestVerdict)| {
            context.respond(budgets.usage_mut(request.client()), request.operation(), *verdict)
        };
        let responses = execution.requests.iter().map(respond).collect();
        // Also snapshot at the end of an epoch: a new member needs a snapshot of its own epoch that
        // the current members can attest.
        let snapshot_ledger = execution.checkpoint.as_ref().filter(|ledger| {
            ledger.ends_epoch()
                || self.bytes_since_snapshot >= snapshot_after_bytes(context.machine)
        });
        if snapshot_ledger.is_some() {
            // Snapshots are named by their last entry, and reads create no entries. The no-op gives
            // this snapshot a unique name.
            context.apply_internal(Command::Noop);
            self.bytes_since_snapshot = 0;
        }
        context.machine.end_batch(now);
        let metadata = snapshot_ledger.map(|ledger| PbftMetadata {
            ledger: ledger.clone(),
            deadlines: self.deadlines.clone(),
        });
        BatchOutcome { responses, metadata }
    }
}

/// Returns the snapshot threshold. It grows with the state, so that a few small writes do not
/// rewrite a large state.
fn snapshot_after_bytes(machine: &Machine<PbftMessage>) -> u64 {
    let keyspaces = machine.keyspaces();
    let stats = keyspaces.names().filter_map(|(keyspace, _)| keyspaces.stats(keyspace).ok());
    let bytes: u64 = stats.map(|stats| stats.live_bytes + stats.history_bytes).sum();
    machine.options().snapshot_after_bytes.max(bytes)
}

impl BatchContext<'_> {
    fn bootstrap(&mut self) {
        self.apply_internal(Command::RaiseFeatures { level: FEATURE_LEVEL });
        for (name, quota_bytes) in [(KEYSPACE, QUOTA_BYTES), (USERS_KEYSPACE, 0)] {
            self.apply_internal(Command::CreateKeyspace { name: name.into(), quota_bytes });
        }
    }

    fn expire_leases(&mut self) {
        let due: Vec<LeaseId> = self.deadlines.due(self.agreed_time).collect();
        for leases in due.chunks(EXPIRY_BATCH_MAX) {
            let leases = leases.iter().filter_map(|lease| self.keyspaces().lease(*lease));
            let expired = leases.map(|it| LeaseExpiry { lease: it.id, generation: it.generation });
            self.apply_internal(Command::LeaseExpire { expired: expired.collect() });
        }
        due.into_iter().for_each(|lease| self.deadlines.remove(lease));
    }

    fn respond(
        &mut self,
        usage: &mut ReadUsage,
        operation: &PbftOperation,
        verdict: RequestVerdict,
    ) -> PbftResponse {
        match (verdict, operation) {
            (RequestVerdict::Admitted(access), PbftOperation::Commands(calls)) => {
                PbftResponse::Results(self.execute_calls(usage, access, calls))
            }
            (RequestVerdict::Admitted(_), PbftOperation::Endorse { .. }) => {
                PbftResponse::Results(Vec::new())
            }
            (RequestVerdict::Endorsed { count, needed }, _) => {
                PbftResponse::Endorsed { count, needed }
            }
            (RequestVerdict::Rejected(reason), _) => PbftResponse::Rejected(reason),
        }
    }

    /// Executes a request's calls. Once the response is too large or the client's budget is
    /// exhausted, the remaining calls fail without being executed. The result of an executed write
    /// or event read is always returned.
    fn execute_calls(
        &mut self,
        usage: &mut ReadUsage,
        access: AccessLevel,
        calls: &[Bytes],
    ) -> Vec<CallResult> {
        let mut bytes = 0;
        let execute = |call: &Bytes| {
            if bytes > PbftResponse::BYTES_MAX {
                return Err(PbftCallError::TooLong);
            }
            if usage.is_exhausted() {
                return Err(PbftCallError::Busy);
            }
            let call = decode_all::<PbftCall>(call).map_err(|_| PbftCallError::Malformed)?;
            let is_size_limited = !call.is_write() && !matches!(call, PbftCall::Events { .. });
            let result = self.execute_call(usage, access, call)?;
            let size = estimated_size(&result);
            bytes += size;
            if is_size_limited && bytes > PbftResponse::BYTES_MAX {
                return Err(PbftCallError::TooLong);
            }
            usage.bytes += size;
            Ok(result)
        };
        calls.iter().map(execute).map(|result| result.unwrap_or_else(CallResult::Failed)).collect()
    }

    fn execute_call(
        &mut self,
        usage: &mut ReadUsage,
        access: AccessLevel,
        call: PbftCall,
    ) -> Result<CallResult, PbftCallError> {
        if let PbftCall::Apply { command: Command::CreateKeyspace { name, .. }, .. } = &call
            && let Some(id) = self.keyspaces().keyspace_named(name)
        {
            return Ok(CallResult::Applied(CommandOutcome::Keyspace { id, created: false }));
        }
        if call.is_write() && access != AccessLevel::Write {
            return Err(PbftCallError::ReadOnly);
        }
        let keyspaces = self.machine.keyspaces();
        let result = match call {
            PbftCall::Apply { origin, command } => {
                check_command(keyspaces, &command)?;
                self.apply(origin, command).map(CallResult::Applied)
            }
            PbftCall::Events { keyspace, range, from, skip } => {
                let page = events::read_page(keyspaces, (keyspace, range), from, skip);
                page.inspect(|(_, scanned)| usage.scanned += scanned).map(|(result, _)| result)
            }
            PbftCall::LeaseKeepAlive(lease) => self.renew(lease).map(CallResult::Lease),
            PbftCall::LeaseKeys(lease) => keyspaces.lease_keys(lease).map(CallResult::LeaseKeys),
            PbftCall::LeaseStatus(lease) => self.lease_time(lease).map(CallResult::Lease),
            PbftCall::Leases => {
                Ok(CallResult::Leases(keyspaces.leases().map(|lease| lease.id).collect()))
            }
            PbftCall::Range(request) => keyspaces.range(&request).map(CallResult::Range),
            // `held_bytes` is not replicated: members free compacted history at different times.
            PbftCall::Stats(keyspace) => keyspaces
                .stats(keyspace)
                .map(|it| CallResult::Stats(KeyspaceStats { held_bytes: 0, ..it })),
        };
        usage.scanned += match &result {
            Ok(CallResult::LeaseKeys(keys)) => keys.len(),
            Ok(CallResult::Leases(leases)) => leases.len(),
            // Counting scans the whole range, regardless of the limit.
            Ok(CallResult::Range(found)) => found.count,
            _ => 0,
        };
        result.map_err(PbftCallError::Rejected)
    }

    fn apply(&mut self, origin: RequestOrigin, command: Command) -> Result<CommandOutcome, Error> {
        let position = LogPosition::new(Term::ZERO, self.machine.applied().index.next());
        let request = CommandRequest { origin, time: self.agreed_time, command };
        let applied = self.machine.apply(self.now, position, &request)?;
        match &applied.outcome {
            _ if applied.duplicate => {}
            CommandOutcome::LeaseGranted(lease) => {
                self.deadlines.set(lease.id, self.agreed_time + lease.ttl);
            }
            CommandOutcome::LeaseRevoked(lease) => self.deadlines.remove(*lease),
            CommandOutcome::Compacted
            | CommandOutcome::Keyspace { .. }
            | CommandOutcome::LeaseExpired(_)
            | CommandOutcome::Noop
            | CommandOutcome::SessionClosed(_)
            | CommandOutcome::SessionOpened(_)
            | CommandOutcome::Tree(_)
            | CommandOutcome::Txn(_) => {}
        }
        Ok(applied.outcome)
    }

    fn apply_internal(&mut self, command: Command) {
        self.apply(RequestOrigin::default(), command).expect("internal commands are valid");
    }

    fn renew(&mut self, id: LeaseId) -> Result<LeaseTime, Error> {
        let ttl = self.keyspaces().lease(id).ok_or(Error::LeaseNotFound(id))?.ttl;
        self.deadlines.set(id, self.agreed_time + ttl);
        self.lease_time(id)
    }

    fn lease_time(&self, id: LeaseId) -> Result<LeaseTime, Error> {
        let found = self.keyspaces().lease(id).zip(self.deadlines.get(id));
        let (lease, deadline) = found.ok_or(Error::LeaseNotFound(id))?;
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Ok(LeaseTime {
            lease: id,
            ttl_ms: ms(lease.ttl),
            remaining_ms: ms(deadline.since(self.agreed_time)),
        })
    }

    fn keyspaces(&self) -> &Keyspaces {
        self.machine.keyspaces()
    }
}

/// Checks that a client may issue `command`.
fn check_command(keyspaces: &Keyspaces, command: &Command) -> Result<(), PbftCallError> {
    let is_internal = matches!(
        command,
        Command::DropRecords { .. }
            | Command::LeaseExpire { .. }
            | Command::Noop
            | Command::RaiseFeatures { .. }
    );
    match keyspaces.check(command) {
        _ if is_internal => Err(PbftCallError::Unsupported),
        Err(Error::FeatureLevelTooLow { .. }) => Err(PbftCallError::Unsupported),
        checked => checked.map_err(PbftCallError::Rejected),
    }
}
