//! Checks random entries, reads, watches and snapshots against the model, step by step.

use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::Index;
use synod_base::{ClientId, KeyspaceId, LogIndex, Revision, Time, decode_all, encode_to_vec};
use synod_keyspace::{
    ApplyEffects, AttachedKey, ClientSession, Command, CommandOutcome, CommandRequest, Error,
    Event, HistoryBudget, HoldLimits, KeyRange, Keyspaces, KeyspacesConfig, KeyspacesRestorer, Op,
    PollBudget, Put, RangeRequest, RequestOrigin, SessionBudget, SnapshotCursor, Txn, WatchCursor,
};

use crate::generate::{command, key_range, range_request};
use crate::model::{GroupModel, ModelResponse};
use crate::session_model::{self, ModelDedupStatus};

const KEYSPACE_COUNT: usize = 2;

const STREAMS_FEATURE_LEVEL: u32 = 4;

#[derive(Clone, Debug)]
enum ModelStep {
    Apply(Command),
    /// A session, how far the sequence number lags the session's next one, and the command.
    ApplyInSession(Index, u64, Command),
    StartSnapshot,
    CloseSession(Index),
    SnapshotChunk(usize),
    OpenSession,
    Poll(Index, usize),
    Read(RangeRequest),
    Trim(usize),
    Watch(u32, KeyRange, Option<u64>),
}

fn step() -> impl Strategy<Value = ModelStep> {
    prop_oneof![
        20 => command().prop_map(ModelStep::Apply),
        20 => (any::<Index>(), sequence_lag(), command())
            .prop_map(|(choice, lag, command)| ModelStep::ApplyInSession(choice, lag, command)),
        1 => any::<Index>().prop_map(ModelStep::CloseSession),
        3 => Just(ModelStep::OpenSession),
        1 => Just(ModelStep::StartSnapshot),
        10 => (0_usize..400).prop_map(ModelStep::SnapshotChunk),
        6 => (any::<Index>(), 1_usize..6).prop_map(|(choice, max)| ModelStep::Poll(choice, max)),
        6 => range_request().prop_map(ModelStep::Read),
        1 => (0_usize..5).prop_map(ModelStep::Trim),
        2 => (1_u32..=2, key_range(), prop::option::of(0_u64..60))
            .prop_map(|(keyspace, range, from)| ModelStep::Watch(keyspace, range, from)),
    ]
}

/// Generates mostly the next or a recent sequence number, and rarely one far back. Values from 1000
/// encode a jump ahead.
fn sequence_lag() -> impl Strategy<Value = u64> {
    prop_oneof![10 => Just(0_u64), 10 => 1_u64..6, 2 => 60_u64..70, 1 => 1000_u64..1070]
}

fn config(budget: Option<u64>) -> KeyspacesConfig {
    let idle = Duration::from_nanos(session_model::IDLE_TIMEOUT_NANOS);
    let sessions_max = session_model::SESSIONS_MAX;
    let sessions = SessionBudget { idle, sessions_max, ..SessionBudget::default() };
    let default = KeyspacesConfig {
        feature_level: STREAMS_FEATURE_LEVEL,
        sessions,
        ..KeyspacesConfig::default()
    };
    let Some(bytes) = budget else { return default };
    let history = HistoryBudget { bytes, age: Duration::from_nanos(40), revisions_min: 4 };
    KeyspacesConfig { history, ..default }
}

/// A snapshot in progress: its chunks so far, the model at its start, and the entries since.
struct SnapshotUnderTest {
    cursor: SnapshotCursor,
    chunks: Vec<Vec<u8>>,
    model: GroupModel,
    tail: Vec<CommandRequest>,
}

struct ModelRun {
    state: Keyspaces,
    model: GroupModel,
    index: u64,
    watchers: Vec<WatchCursor>,
    snapshot: Option<SnapshotUnderTest>,
    /// Added to every requested revision.
    shift: u64,
}

impl ModelRun {
    /// Starts with `shift` puts, so that runs cross the boundaries of history chunks.
    fn new(budget: Option<u64>, shift: u64) -> Self {
        let mut state = Keyspaces::new(config(budget));
        let command = Command::CreateKeyspace { name: "other".into(), quota_bytes: 0 };
        let time = Time::ZERO;
        let request = CommandRequest { origin: RequestOrigin::default(), time, command };
        state.apply(LogIndex::new(1), &request).expect("a new name");
        let model = GroupModel::new(KEYSPACE_COUNT);
        let (watchers, snapshot) = (Vec::new(), None);
        let mut run = Self { state, model, index: 1, watchers, snapshot, shift };
        for _ in 0..shift {
            let put = Put::new(KeyspaceId::new(1), "a", "warm");
            run.apply(&Command::Txn(Txn::new(vec![Op::Put(put)]))).expect("matches the model");
        }
        run
    }

    fn step(&mut self, step: ModelStep) -> Result<(), TestCaseError> {
        match step {
            ModelStep::Apply(mut command) => {
                shift_command(&mut command, self.shift);
                self.apply(&command)?;
            }
            ModelStep::ApplyInSession(choice, lag, mut command) => {
                shift_command(&mut command, self.shift);
                let opened = &self.model.sessions.opened;
                if !opened.is_empty() {
                    let client = opened[choice.index(opened.len())];
                    self.apply_in_session(client, lag, &command)?;
                }
            }
            ModelStep::StartSnapshot => {
                let cursor = self.state.start_snapshot();
                let model = self.model.clone();
                let (chunks, tail) = (Vec::new(), Vec::new());
                self.snapshot = Some(SnapshotUnderTest { cursor, chunks, model, tail });
            }
            ModelStep::CloseSession(choice) => {
                let opened = &self.model.sessions.opened;
                if !opened.is_empty() {
                    let client = ClientId::new(opened[choice.index(opened.len())]);
                    self.apply(&Command::SessionClose { client })?;
                }
            }
            ModelStep::OpenSession => self.apply(&Command::SessionOpen)?,
            ModelStep::SnapshotChunk(bytes_max) => self.next_snapshot_chunk(bytes_max)?,
            ModelStep::Poll(choice, events_max) => {
                if !self.watchers.is_empty() {
                    let choice = choice.index(self.watchers.len());
                    self.poll(choice, events_max)?;
                }
            }
            ModelStep::Read(mut request) => {
                shift_range(&mut request, self.shift);
                self.read(&request)?;
            }
            ModelStep::Trim(events_max) => drop(self.state.trim(events_max)),
            ModelStep::Watch(keyspace, range, from) => {
                let from = from.map(|from| if keyspace == 1 { from + self.shift } else { from });
                self.watch(keyspace, range, from)?;
            }
        }
        prop_assert_eq!(self.state.digest(), self.state.recomputed_digest());
        Ok(())
    }

    fn apply(&mut self, command: &Command) -> Result<(), TestCaseError> {
        let before = self.state.digest();
        let result = self.submit(RequestOrigin::default(), command);
        self.check(&result, command)?;
        match result {
            Ok(_) => self.model.sessions.advance_clock(self.index),
            Err(_) => prop_assert_eq!(self.state.digest(), before),
        }
        self.check_sessions()
    }

    /// Checks that a session's request runs once, and that duplicates get the same response.
    fn apply_in_session(
        &mut self,
        client: u64,
        lag: u64,
        command: &Command,
    ) -> Result<(), TestCaseError> {
        let results = self.model.sessions.open.get(&client).map(|(_, results)| results);
        let newest = results.and_then(|results| results.keys().next_back()).copied();
        let sequence = match lag {
            1000.. => newest.unwrap_or(0) + lag - 1000,
            _ => newest.map_or(0, |newest| (newest + 1).saturating_sub(lag)),
        };
        let status = self.model.sessions.dedup_status(client, sequence, self.index + 1);
        let before = self.state.digest();
        let id = ClientId::new(client);
        let origin = RequestOrigin { client: id, sequence, signature: None };
        let result = self.submit(origin, command);
        match status {
            ModelDedupStatus::New => {
                self.check(&result, command)?;
                let response = result.map(|applied| applied.outcome);
                self.model.sessions.record_result(client, sequence, self.index, response);
                self.model.sessions.advance_clock(self.index);
                return self.check_sessions();
            }
            ModelDedupStatus::Done(Ok(outcome)) => {
                let applied = ApplyEffects { outcome, duplicate: true, ..ApplyEffects::default() };
                prop_assert_eq!(result, Ok(applied));
            }
            ModelDedupStatus::Done(Err(error)) => prop_assert_eq!(result, Err(error)),
            ModelDedupStatus::Expired => {
                prop_assert_eq!(result, Err(Error::SessionExpired { client: id }));
                if self.model.sessions.open.contains_key(&client) {
                    self.model.sessions.advance_clock(self.index);
                    return self.check_sessions();
                }
            }
            ModelDedupStatus::Evicted => {
                let evicted = Error::ResponseEvicted { client: id, sequence };
                prop_assert_eq!(result, Err(evicted));
            }
        }
        prop_assert_eq!(self.state.digest(), before);
        Ok(())
    }

    fn submit(&mut self, origin: RequestOrigin, command: &Command) -> Result<ApplyEffects, Error> {
        self.index += 1;
        let time = Time::from_nanos(self.index);
        let request = CommandRequest { origin, time, command: command.clone() };
        let request = decode_all(&encode_to_vec(&request)).expect("canonical bytes");
        let result = self.state.apply(LogIndex::new(self.index), &request);
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.tail.push(request);
        }
        result
    }

    fn check(
        &mut self,
        result: &Result<ApplyEffects, Error>,
        command: &Command,
    ) -> Result<(), TestCaseError> {
        let expected = self.model.apply(self.index, command);
        match (result, &expected) {
            (Err(_), Err(_)) => Ok(()),
            (Ok(applied), Ok(response)) => self.check_applied(applied, response),
            _ => {
                Err(TestCaseError::fail(format!("{result:?}, but the model returned {expected:?}")))
            }
        }
    }

    fn check_sessions(&self) -> Result<(), TestCaseError> {
        check_sessions(&self.state, &self.model)
    }

    fn check_applied(
        &mut self,
        applied: &ApplyEffects,
        response: &ModelResponse,
    ) -> Result<(), TestCaseError> {
        match (&applied.outcome, response) {
            (CommandOutcome::Txn(actual), ModelResponse::Txn(expected)) => {
                prop_assert_eq!(actual, expected);
            }
            (CommandOutcome::LeaseExpired(actual), ModelResponse::LeasesExpired(expected)) => {
                prop_assert_eq!(actual, expected);
            }
            (_, ModelResponse::Unchecked) => {}
            (actual, expected) => prop_assert!(false, "{actual:?} instead of {expected:?}"),
        }
        for (keyspace, revision) in &applied.changed {
            let space = &self.model.keyspaces[keyspace.get() as usize - 1];
            prop_assert_eq!(space.revision, revision.get());
            let revision_number = revision.get();
            let events: Vec<Event> =
                self.state.events(*keyspace, *revision).map(|event| (**event).clone()).collect();
            prop_assert_eq!(
                events,
                space.changes(&KeyRange::all(), revision_number, revision_number)
            );
        }
        for appended in &applied.appended {
            let space = &self.model.keyspaces[appended.keyspace.get() as usize - 1];
            let slot = usize::try_from(appended.position.get()).expect("few") - 1;
            prop_assert_eq!(
                &space.records[slot],
                &(appended.stream.to_vec(), appended.record.clone())
            );
            let earlier = space.records[..slot].iter().enumerate();
            let mut earlier = earlier.filter(|(_, (stream, _))| **stream == *appended.stream);
            prop_assert_eq!(appended.revision.get(), earlier.clone().count() as u64 + 1);
            let before = earlier.next_back().map_or(0, |(slot, _)| slot as u64 + 1);
            prop_assert_eq!(appended.prev_position.get(), before);
            prop_assert_eq!(appended.time.as_nanos(), self.index);
        }
        // The model does not predict automatic compaction; it adopts the revision and checks the
        // statistics.
        for (keyspace, revision) in &applied.compacted {
            let space = &mut self.model.keyspaces[keyspace.get() as usize - 1];
            prop_assert!(revision.get() >= space.compaction && revision.get() <= space.revision);
            space.compaction = revision.get();
        }
        check_stats(&self.state, &self.model)
    }

    fn read(&self, request: &RangeRequest) -> Result<(), TestCaseError> {
        let actual = self.state.range(request);
        match self.model.keyspaces.get(request.keyspace.get() as usize - 1) {
            Some(space) => match space.range(request) {
                Ok(expected) => prop_assert_eq!(actual, Ok(expected)),
                Err(_) => prop_assert!(actual.is_err(), "{actual:?}"),
            },
            None => prop_assert_eq!(actual, Err(Error::UnknownKeyspace(request.keyspace))),
        }
        Ok(())
    }

    fn watch(
        &mut self,
        keyspace: u32,
        range: KeyRange,
        from: Option<u64>,
    ) -> Result<(), TestCaseError> {
        let space = &self.model.keyspaces[keyspace as usize - 1];
        let rejected =
            range == KeyRange::key("") || from.is_some_and(|from| from < space.compaction);
        let cursor = self.state.watch(KeyspaceId::new(keyspace), range, from.map(Revision::new));
        prop_assert_eq!(cursor.is_err(), rejected);
        if let Ok(cursor) = cursor {
            prop_assert_eq!(cursor.next.get(), from.unwrap_or(space.revision + 1));
            self.watchers.push(cursor);
        }
        Ok(())
    }

    /// Checks that a poll delivers each event once, in order, in whole revisions.
    fn poll(&mut self, choice: usize, events_max: usize) -> Result<(), TestCaseError> {
        let cursor = &mut self.watchers[choice];
        let from = cursor.next.get();
        let space = &self.model.keyspaces[cursor.keyspace.get() as usize - 1];
        let budget = PollBudget { events_max, bytes_max: 100 };
        match self.state.poll(cursor, budget) {
            Ok(poll) => {
                let to = poll.revision.get();
                let expected = space.changes(&cursor.range, from, to);
                let actual: Vec<Event> =
                    poll.events.iter().map(|event| (**event).clone()).collect();
                prop_assert_eq!(actual, expected);
                prop_assert_eq!(poll.caught_up, to == space.revision);
                prop_assert_eq!(cursor.next.get(), from.max(to + 1));
                prop_assert!(to >= from || poll.caught_up, "a poll makes progress");
            }
            Err(error) => {
                prop_assert!(matches!(error, Error::Compacted { .. }), "{}", error);
                prop_assert!(
                    from < space.compaction,
                    "only cursors below the compaction revision fail"
                );
                prop_assert_eq!(cursor.next.get(), from);
                self.watchers.swap_remove(choice);
            }
        }
        Ok(())
    }

    /// Takes the next snapshot chunk. A finished snapshot must restore the pinned state, and
    /// replaying later entries must give the current one. The run then continues with the restored
    /// state.
    fn next_snapshot_chunk(&mut self, bytes_max: usize) -> Result<(), TestCaseError> {
        let Some(snapshot) = &mut self.snapshot else { return Ok(()) };
        let chunk = self
            .state
            .next_chunk(&mut snapshot.cursor, bytes_max)
            .expect("snapshot is not aborted");
        if let Some(chunk) = chunk {
            // The longest record here is the cached response to a read.
            prop_assert!(chunk.len() <= bytes_max + 8000, "{} bytes", chunk.len());
            snapshot.chunks.push(chunk);
            return Ok(());
        }
        let snapshot = self.snapshot.take().expect("checked");
        self.state.end_snapshot(&snapshot.cursor);
        let mut restore = KeyspacesRestorer::new(HoldLimits::default());
        for chunk in &snapshot.chunks {
            restore.push(chunk).expect("valid snapshot");
        }
        let mut restored = restore.finish().expect("valid snapshot");
        prop_assert_eq!(restored.digest(), snapshot.cursor.digest());
        prop_assert_eq!(restored.digest(), restored.recomputed_digest());
        prop_assert_eq!(restored.applied_index(), snapshot.cursor.applied_index());
        check_full_state(&restored, &snapshot.model)?;
        let mut index = restored.applied_index();
        for request in &snapshot.tail {
            index = index.next();
            let _ = restored.apply(index, request);
        }
        prop_assert_eq!(restored.digest(), self.state.digest());
        prop_assert_eq!(index.get(), self.index);
        check_full_state(&restored, &self.model)?;
        self.state = restored;
        // Watchers keep their cursors; those below the compaction revision will fail.
        Ok(())
    }
}

/// Adds `offset` to the command's revisions in keyspace 1, the only keyspace that got the initial
/// puts of `ModelRun::new`.
fn shift_command(command: &mut Command, offset: u64) {
    match command {
        Command::Compact { keyspace, revision } if keyspace.get() == 1 => {
            *revision = Revision::new(revision.get() + offset);
        }
        Command::Txn(txn) => shift_txn(txn, offset),
        _ => {}
    }
}

fn shift_txn(txn: &mut Txn, offset: u64) {
    for op in txn.then.iter_mut().chain(&mut txn.otherwise) {
        match op {
            Op::Range(range) => shift_range(range, offset),
            Op::Txn(nested) => shift_txn(nested, offset),
            Op::Append(_) | Op::Delete(_) | Op::Put(_) => {}
        }
    }
}

fn shift_range(request: &mut RangeRequest, offset: u64) {
    if request.keyspace.get() == 1 {
        request.revision = request.revision.map(|revision| Revision::new(revision.get() + offset));
    }
}

fn check_stats(state: &Keyspaces, model: &GroupModel) -> Result<(), TestCaseError> {
    for (slot, space) in model.keyspaces.iter().enumerate() {
        let stats = state.stats(keyspace_id(slot)).expect("known");
        prop_assert_eq!(stats.revision.get(), space.revision);
        prop_assert_eq!(stats.compaction.get(), space.compaction);
        let position = state.position(keyspace_id(slot)).expect("known");
        prop_assert_eq!(position.get(), space.records.len() as u64);
        prop_assert_eq!(stats.keys, space.live.len() as u64);
        let kept: Vec<_> =
            space.log.iter().filter(|change| change.revision >= space.compaction).collect();
        let weight = |key: &[u8], value: &[u8]| (key.len() + value.len() + 192) as u64;
        let cost = |change: &&crate::model::ModelEvent| {
            let before =
                change.before.as_ref().map_or(0, |before| weight(&change.key, &before.value));
            80 + before + if change.after.is_none() { 192 } else { 0 }
        };
        prop_assert_eq!(stats.history_bytes, kept.iter().map(cost).sum::<u64>());
        let mut revisions: Vec<u64> = kept.iter().map(|change| change.revision).collect();
        revisions.dedup();
        prop_assert_eq!(stats.revisions, revisions.len() as u64);
    }
    Ok(())
}

fn check_sessions(state: &Keyspaces, model: &GroupModel) -> Result<(), TestCaseError> {
    let expected = model.sessions.open.iter().map(|(client, (last_used, _))| ClientSession {
        client: ClientId::new(*client),
        last_used: Time::from_nanos(*last_used),
    });
    prop_assert!(state.sessions().eq(expected), "{:?}", model.sessions);
    Ok(())
}

/// Compares every readable revision, all events, and all leases with their keys.
fn check_full_state(state: &Keyspaces, model: &GroupModel) -> Result<(), TestCaseError> {
    check_stats(state, model)?;
    check_sessions(state, model)?;
    for (slot, space) in model.keyspaces.iter().enumerate() {
        let keyspace = keyspace_id(slot);
        for revision in space.compaction..=space.revision {
            let mut request = RangeRequest::new(keyspace, KeyRange::all());
            request.revision = Some(Revision::new(revision));
            prop_assert_eq!(state.range(&request).ok(), space.range(&request).ok());
        }
        let from = Some(Revision::new(space.compaction));
        let mut cursor = state.watch(keyspace, KeyRange::all(), from).expect("readable");
        let poll = state.poll(&mut cursor, PollBudget::default()).expect("readable");
        let actual: Vec<Event> = poll.events.iter().map(|event| (**event).clone()).collect();
        let expected = space.changes(&KeyRange::all(), space.compaction, space.revision);
        prop_assert_eq!(actual, expected);
    }
    let leases: Vec<_> = state.leases().map(|lease| (lease.id.get(), lease.generation)).collect();
    prop_assert_eq!(leases, model.leases.clone().into_iter().collect::<Vec<_>>());
    for lease in state.leases() {
        let mut expected = Vec::new();
        for (slot, space) in model.keyspaces.iter().enumerate() {
            for (key, version) in &space.live {
                if let Some((id, on_expiry)) = version.lease
                    && id == lease.id.get()
                {
                    let (keyspace, key) = (keyspace_id(slot), key.clone().into());
                    expected.push(AttachedKey { keyspace, key, on_expiry });
                }
            }
        }
        prop_assert_eq!(state.lease_keys(lease.id), Ok(expected));
    }
    Ok(())
}

fn keyspace_id(slot: usize) -> KeyspaceId {
    KeyspaceId::new(u32::try_from(slot).expect("few") + 1)
}

proptest! {
    #[test]
    fn state_matches_model(
        steps in prop::collection::vec(step(), 0..160),
        budget in prop::option::of(500_u64..3000),
        shift in prop_oneof![4 => Just(0), 1 => 200_u64..270],
    ) {
        let mut run = ModelRun::new(budget, shift);
        for step in steps {
            run.step(step)?;
        }
        check_full_state(&run.state, &run.model)?;
        for choice in (0..run.watchers.len()).rev() {
            run.poll(choice, 1000)?;
        }
    }
}
