//! Several things at once, and once only.
//!
//! Events that are there already are refused at first, so that [`dedup`](super::dedup) can tell the same request, sent
//! once more, from another event that has the same name by mistake. A new event costs nothing for that.
//!
//! A request with an `Idempotency-Key` leaves a mark beside its events: a record that is no event, of which there can be
//! one only. So the store refuses the same request as a whole, and the mark says where the events of the first one are:
//! right before it. Messages that were taken are marked in the same way. Marks are remembered as long as events are.

use http::HeaderMap;
use synod_events::{
    CloudEvent, last_position, not_before_ms, timer_index_put, timer_is_absent, timer_put,
    with_batch_index,
};
use synod_keyspace::{Command, Error as Refused, OPS_MAX, RequestLimits};
use synod_rest::{Problem, ProblemKind};
use synod_store::{
    Append, AppendCondition, Bytes, Compare, Error as StoreError, Op, OpResponse, StreamRecord,
    Txn, TxnResponse,
};

use super::dedup::{self, DuplicateCheck, StoredPositions};
use super::fingerprint::RequestFingerprint;
use crate::scope::AppScope;
use crate::state::AppApi;

/// No event is in this stream: it has the marks of requests and of messages.
pub(super) const MARKER_STREAM: &str = "\0marks";
/// The beginnings of what makes a mark one of a kind. Sources have no zero byte.
pub(super) const REQUEST_PREFIX: &str = "\0request\0";
const TAKEN_PREFIX: &str = "\0taken\0";
const KEY_BYTES_MAX: usize = 255;

/// What a request does, all of it or nothing.
#[derive(Default)]
pub(crate) struct RequestTxn {
    /// The request's key, if it has one.
    idempotency_key: Option<String>,
    pub(crate) compares: Vec<Compare>,
    /// Events, and what must hold of the streams of the first ones.
    pub(super) appends: Vec<Append>,
    /// Which events are kept for later, and so have no position yet.
    is_delayed: Vec<bool>,
    /// Those events, with the writes that keep them.
    delayed: Vec<(Append, [Op; 2])>,
    /// The latest event that one of them answers.
    max_reply_target: u64,
    /// Marks, and what must hold of streams that get no event.
    pub(super) markers: Vec<Append>,
    /// What is written to keys.
    writes: Vec<Op>,
    /// Identifies the content of the request. Only computed if the request has a key.
    pub(super) fingerprint: RequestFingerprint,
}

#[derive(Default)]
pub(crate) struct CommitOutcome {
    /// Where each event is, in their order; `None` for one that comes later.
    pub(crate) positions: Vec<Option<u64>>,
    /// How many events the stream of the last one had with it.
    pub(crate) revision: Option<u64>,
    /// Whether all of its events were there already.
    pub(crate) is_duplicate: bool,
}

/// Why nothing was done.
pub(crate) enum CommitError {
    /// A comparison does not hold.
    CompareFailed,
    Problem(Problem),
}

/// The key that makes a request one of a kind.
pub(crate) fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    let Some(key) = headers.get("idempotency-key") else { return Ok(None) };
    match key.to_str() {
        Ok(key) if (1..=KEY_BYTES_MAX).contains(&key.len()) => Ok(Some(key.to_owned())),
        _ => {
            let detail = format!("an Idempotency-Key has 1 to {KEY_BYTES_MAX} bytes of ASCII");
            Err(Problem::new(ProblemKind::BadQuery, detail))
        }
    }
}

/// Rejects a request with more events or operations than any transaction can hold, before they are processed.
pub(super) fn check_count(scope: &AppScope, count: usize) -> Result<(), Problem> {
    if count > OPS_MAX {
        return Err(scope.store_problem(Refused::TooManyOps { max: OPS_MAX }.into()));
    }
    Ok(())
}

impl RequestTxn {
    /// Nothing yet, for a request with these headers.
    pub(crate) fn new(headers: &HeaderMap) -> Result<Self, Problem> {
        Ok(Self { idempotency_key: idempotency_key(headers)?, ..Self::default() })
    }

    /// Appends an event, at once or when it says so.
    pub(crate) fn append(
        &mut self,
        scope: &AppScope,
        event: &CloudEvent,
        expect: AppendCondition,
    ) -> Result<(), Problem> {
        let due_ms = not_before_ms(event).map_err(|text| {
            let detail = format!(
                "attribute `notbefore` is {text:?}, and must be a time, as `2026-01-31T08:30:00Z`"
            );
            Problem::new(ProblemKind::InvalidEvent, detail)
        })?;
        if event.kind().ends_with('*') {
            let detail = "attribute `type` ends with `*`, which stands for all types that begin so";
            return Err(Problem::new(ProblemKind::InvalidEvent, detail));
        }
        if let Some(text) = event.attribute("answers") {
            let position = text.parse::<u64>().map_err(|_| invalid_reply_target(&text))?;
            self.max_reply_target = self.max_reply_target.max(position);
        }
        self.is_delayed.push(due_ms.is_some());
        event.check_size()?;
        event.check_charset()?;
        let record = event.to_record();
        let stream = event.stream().as_bytes();
        if self.idempotency_key.is_some() {
            self.fingerprint.add_event(event, due_ms.is_some());
        }
        if let Some(due_ms) = due_ms {
            // What would be refused then is refused now.
            let append = Append::new(scope.keyspace, stream, vec![record]);
            let checked = Command::Txn(Txn::new(vec![Op::Append(append.clone())]))
                .check(&RequestLimits::default());
            checked.map_err(|error| scope.store_problem(error.into()))?;
            let timer =
                with_batch_index(timer_put(scope.keyspace, due_ms, event), self.delayed.len());
            self.delayed.push((append, [timer_index_put(&timer), timer].map(Op::Put)));
            if expect != AppendCondition::Any {
                self.add_condition(scope, event.stream(), expect);
            }
            return Ok(());
        }
        // In the order in which they came, so that their positions have it, too.
        let last = self.appends.last_mut().filter(|last| *last.stream == *stream);
        if let (Some(last), AppendCondition::Any) = (last, &expect) {
            last.records.push(record);
            return Ok(());
        }
        let (keyspace, stream) = (scope.keyspace, Bytes::from(stream));
        self.appends.push(Append { keyspace, stream, expect, records: vec![record] });
        Ok(())
    }

    /// Needs something to hold of a stream, or of all.
    pub(crate) fn add_condition(
        &mut self,
        scope: &AppScope,
        stream: &str,
        expect: AppendCondition,
    ) {
        let stream = Bytes::from(if stream.is_empty() { MARKER_STREAM } else { stream });
        self.markers.push(Append { keyspace: scope.keyspace, stream, expect, records: Vec::new() });
    }

    /// Writes or deletes a key.
    pub(crate) fn write(&mut self, op: Op) {
        if self.idempotency_key.is_some() {
            self.fingerprint.add_write(&op);
        }
        self.writes.push(op);
    }

    /// Marks a message as taken by somebody, who must not have taken it before.
    pub(crate) fn mark_taken(&mut self, scope: &AppScope, consumer: &str, id: &str) {
        if self.idempotency_key.is_some() {
            self.fingerprint.add_taken(consumer, id);
        }
        let record = StreamRecord { body: [0_u8; 8][..].into(), ..StreamRecord::default() };
        self.markers.push(marker_append(scope, format!("{TAKEN_PREFIX}{consumer}\0{id}"), record));
    }

    /// Its one append, if it is one event that comes now and answers none.
    pub(super) fn into_single(mut self) -> Option<Append> {
        let is_single = self.is_delayed == [false] && self.max_reply_target == 0;
        self.appends.pop().filter(|_| is_single)
    }

    pub(crate) async fn run(
        mut self,
        api: &AppApi,
        scope: &AppScope,
    ) -> Result<CommitOutcome, CommitError> {
        let ops = self.appends.len()
            + self.markers.len()
            + self.timer_writes().count()
            + self.writes.len();
        check_count(scope, ops).map_err(CommitError::Problem)?;
        if let Some(key) = self.idempotency_key.take() {
            // Right behind the events.
            self.markers.insert(
                0,
                marker_append(
                    scope,
                    format!("{REQUEST_PREFIX}{key}"),
                    self.fingerprint.to_record(),
                ),
            );
        }
        if self.max_reply_target > 0 {
            let last = last_position(api.store(), scope.keyspace).await;
            let last = last.map_err(|error| CommitError::Problem(scope.store_problem(error)))?;
            if self.max_reply_target > last.get() {
                return Err(CommitError::Problem(invalid_reply_target(
                    &self.max_reply_target.to_string(),
                )));
            }
        }
        if self.is_delayed.len() > 1 {
            dedup::check_unique_ids(&self.appends, self.delayed_appends())
                .map_err(CommitError::Problem)?;
        }
        self.drop_duplicate_timers(api, scope).await?;
        let writes = self.timer_writes().chain(&self.writes);
        let admitted = api.keyspaces().admit(scope.keyspace, writes).await;
        admitted.map_err(|error| CommitError::Problem(scope.store_problem(error)))?;
        let mut result = self.attempt(api, true).await;
        if result.as_ref().is_ok_and(|committed| !committed.succeeded) {
            dedup::check_no_timer_conflict(api, scope, &self.appends).await?;
            // Somebody may have put off the same events at the same moment.
            if self.drop_duplicate_timers(api, scope).await? {
                result = self.attempt(api, true).await;
            }
        }
        if let Ok(committed) = &result
            && committed.succeeded
        {
            return Ok(self.outcome(committed));
        }
        // What was done before must be known again although it changed what it needed.
        let may_be_retry = match &result {
            Ok(_) | Err(StoreError::Rejected(Refused::RecordExists { .. })) => true,
            Err(StoreError::Rejected(_)) => !self.markers.is_empty(),
            Err(_) => false,
        };
        let existing =
            if may_be_retry { dedup::find(api, scope, &self).await? } else { DuplicateCheck::None };
        let has_new_parts = |existing: &DuplicateCheck| match existing {
            // Of keys nobody could say whether they were written.
            _ if !self.writes.is_empty() => false,
            DuplicateCheck::AllEvents(_) => {
                !self.delayed.is_empty() || self.markers.iter().any(is_marker)
            }
            DuplicateCheck::None | DuplicateCheck::Request(_) => false,
            DuplicateCheck::SomeEvents => true,
        };
        if has_new_parts(&existing) {
            let is_duplicate = matches!(existing, DuplicateCheck::AllEvents(_));
            match self.attempt(api, false).await {
                Ok(committed) if committed.succeeded => {
                    return Ok(CommitOutcome { is_duplicate, ..self.outcome(&committed) });
                }
                retried => result = retried,
            }
        }
        if let DuplicateCheck::AllEvents(StoredPositions { positions, revision })
        | DuplicateCheck::Request(StoredPositions { positions, revision }) = existing
        {
            let positions = self.all_positions(positions);
            return Ok(CommitOutcome { positions, revision, is_duplicate: true });
        }
        Err(match result {
            Ok(_) => CommitError::CompareFailed,
            Err(error) => CommitError::Problem(scope.store_problem(error)),
        })
    }

    /// Leaves out events for later that wait already: at their time nobody could be told any more. Whether there was one.
    async fn drop_duplicate_timers(
        &mut self,
        api: &AppApi,
        scope: &AppScope,
    ) -> Result<bool, CommitError> {
        let count = self.delayed.len();
        if count > 0 {
            let mut are_new = dedup::are_new(api, scope, self.delayed_appends()).await?.into_iter();
            self.delayed.retain(|_| are_new.next().unwrap_or_default());
        }
        Ok(self.delayed.len() < count)
    }

    /// Tries all of it. With `is_new`, no event may be there already.
    async fn attempt(&self, api: &AppApi, require_new: bool) -> Result<TxnResponse, StoreError> {
        let mut appends = self.appends.clone();
        let conditions: Vec<_> = match require_new {
            true => appends.iter_mut().filter_map(expect_new).collect(),
            false => Vec::new(),
        };
        let appends = appends.into_iter().chain(self.markers.iter().cloned()).chain(conditions);
        let ops = appends.map(Op::Append).chain(self.timer_writes().cloned());
        let then: Vec<Op> = ops.chain(self.writes.iter().cloned()).collect();
        if then.is_empty() && self.compares.is_empty() {
            return Ok(TxnResponse { succeeded: true, ..TxnResponse::default() });
        }
        // Of an event and another one of the same name that is to come, the second would be lost.
        let events = self.appends.iter().chain(self.delayed_appends());
        let names = events.flat_map(|Append { keyspace, records, .. }| {
            let names = records.iter().filter_map(|record| record.dedup_key.as_deref());
            names.map(move |name| timer_is_absent(*keyspace, name))
        });
        let compares = names.chain(self.compares.iter().cloned()).collect();
        api.store().txn(Txn { compares, then, otherwise: Vec::new() }).await
    }

    /// The events for later.
    fn delayed_appends(&self) -> impl Iterator<Item = &Append> {
        self.delayed.iter().map(|(append, _)| append)
    }

    /// The writes that keep them.
    fn timer_writes(&self) -> impl Iterator<Item = &Op> {
        self.delayed.iter().flat_map(|(_, writes)| writes)
    }

    fn outcome(&self, committed: &TxnResponse) -> CommitOutcome {
        let (mut appended, mut last) = (Vec::new(), None);
        for response in committed.responses.iter().take(self.appends.len()) {
            if let OpResponse::Append { revision, positions } = response {
                appended.extend(positions.iter().map(|position| Some(position.get())));
                last = Some(revision.get());
            }
        }
        let positions = self.all_positions(appended);
        CommitOutcome { positions, revision: last, is_duplicate: false }
    }

    /// The positions of all events, from those of the ones that come now.
    fn all_positions(&self, immediate: Vec<Option<u64>>) -> Vec<Option<u64>> {
        let mut immediate = immediate.into_iter();
        let position =
            |is_delayed: &bool| if *is_delayed { None } else { immediate.next().flatten() };
        self.is_delayed.iter().map(position).collect()
    }
}

fn invalid_reply_target(text: &str) -> Problem {
    let detail = format!(
        "attribute `answers` is {text:?}, and must be the position of the event that it answers"
    );
    Problem::new(ProblemKind::InvalidEvent, detail)
}

/// Of a kind there is one mark only.
fn marker_append(scope: &AppScope, dedup_key: String, record: StreamRecord) -> Append {
    let records = vec![StreamRecord { dedup_key: Some(dedup_key.into()), ..record }];
    let (keyspace, stream) = (scope.keyspace, Bytes::from(MARKER_STREAM));
    Append { keyspace, stream, expect: AppendCondition::New, records }
}

/// Whether this is a mark, and no condition.
pub(super) fn is_marker(append: &Append) -> bool {
    append.expect == AppendCondition::New
}

/// Refuses events that are there already. What else the append expected is returned as a condition of its own.
fn expect_new(append: &mut Append) -> Option<Append> {
    let expect = std::mem::replace(&mut append.expect, AppendCondition::New);
    if expect == AppendCondition::Any {
        return None;
    }
    let (keyspace, stream) = (append.keyspace, append.stream.clone());
    Some(Append { keyspace, stream, expect, records: Vec::new() })
}
