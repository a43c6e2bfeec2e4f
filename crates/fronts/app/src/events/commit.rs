//! Several things at once, and once only.
//!
//! Events that are there already are refused at first, so that [`again`](super::again) can tell the same request, sent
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

use super::again::{self, Found, Places};
use super::fingerprint::Fingerprint;
use crate::state::AppApi;
use crate::whose::Whose;

/// No event is in this stream: it has the marks of requests and of messages.
pub(super) const MARKS: &str = "\0marks";
/// The beginnings of what makes a mark one of a kind. Sources have no zero byte.
pub(super) const REQUEST: &str = "\0request\0";
const TAKEN: &str = "\0taken\0";
const KEY_BYTES_MAX: usize = 255;

/// What a request does, all of it or nothing.
#[derive(Default)]
pub(crate) struct Commit {
    /// The request's key, if it has one.
    key: Option<String>,
    pub(crate) compares: Vec<Compare>,
    /// Events, and what must hold of the streams of the first ones.
    pub(super) appends: Vec<Append>,
    /// Which events are kept for later, and so have no position yet.
    is_later: Vec<bool>,
    /// Those events, with the writes that keep them.
    later: Vec<(Append, [Op; 2])>,
    /// The latest event that one of them answers.
    answered: u64,
    /// Marks, and what must hold of streams that get no event.
    pub(super) marks: Vec<Append>,
    /// What is written to keys.
    writes: Vec<Op>,
    /// Identifies the content of the request. Only computed if the request has a key.
    pub(super) fingerprint: Fingerprint,
}

#[derive(Default)]
pub(crate) struct Done {
    /// Where each event is, in their order; `None` for one that comes later.
    pub(crate) positions: Vec<Option<u64>>,
    /// How many events the stream of the last one had with it.
    pub(crate) revision: Option<u64>,
    /// Whether all of its events were there already.
    pub(crate) is_duplicate: bool,
}

/// Why nothing was done.
pub(crate) enum Failure {
    /// A comparison does not hold.
    Compared,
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
pub(super) fn check_count(whose: &Whose, count: usize) -> Result<(), Problem> {
    if count > OPS_MAX {
        return Err(whose.refused(Refused::TooManyOps { max: OPS_MAX }.into()));
    }
    Ok(())
}

impl Commit {
    /// Nothing yet, for a request with these headers.
    pub(crate) fn new(headers: &HeaderMap) -> Result<Self, Problem> {
        Ok(Self { key: idempotency_key(headers)?, ..Self::default() })
    }

    /// Appends an event, at once or when it says so.
    pub(crate) fn append(
        &mut self,
        whose: &Whose,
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
            let position = text.parse::<u64>().map_err(|_| no_position(&text))?;
            self.answered = self.answered.max(position);
        }
        self.is_later.push(due_ms.is_some());
        event.check_size()?;
        event.check_charset()?;
        let record = event.to_record();
        let stream = event.stream().as_bytes();
        if self.key.is_some() {
            self.fingerprint.add_event(event, due_ms.is_some());
        }
        if let Some(due_ms) = due_ms {
            // What would be refused then is refused now.
            let append = Append::new(whose.keyspace, stream, vec![record]);
            let checked = Command::Txn(Txn::new(vec![Op::Append(append.clone())]))
                .check(&RequestLimits::default());
            checked.map_err(|refused| whose.refused(refused.into()))?;
            let timer =
                with_batch_index(timer_put(whose.keyspace, due_ms, event), self.later.len());
            self.later.push((append, [timer_index_put(&timer), timer].map(Op::Put)));
            if expect != AppendCondition::Any {
                self.expect(whose, event.stream(), expect);
            }
            return Ok(());
        }
        // In the order in which they came, so that their positions have it, too.
        let last = self.appends.last_mut().filter(|last| *last.stream == *stream);
        if let (Some(last), AppendCondition::Any) = (last, &expect) {
            last.records.push(record);
            return Ok(());
        }
        let (keyspace, stream) = (whose.keyspace, Bytes::from(stream));
        self.appends.push(Append { keyspace, stream, expect, records: vec![record] });
        Ok(())
    }

    /// Needs something to hold of a stream, or of all.
    pub(crate) fn expect(&mut self, whose: &Whose, stream: &str, expect: AppendCondition) {
        let stream = Bytes::from(if stream.is_empty() { MARKS } else { stream });
        self.marks.push(Append { keyspace: whose.keyspace, stream, expect, records: Vec::new() });
    }

    /// Writes or deletes a key.
    pub(crate) fn write(&mut self, op: Op) {
        if self.key.is_some() {
            self.fingerprint.add_write(&op);
        }
        self.writes.push(op);
    }

    /// Marks a message as taken by somebody, who must not have taken it before.
    pub(crate) fn take(&mut self, whose: &Whose, by: &str, id: &str) {
        if self.key.is_some() {
            self.fingerprint.add_taken(by, id);
        }
        let record = StreamRecord { body: [0_u8; 8][..].into(), ..StreamRecord::default() };
        self.marks.push(mark(whose, format!("{TAKEN}{by}\0{id}"), record));
    }

    /// Its one append, if it is one event that comes now and answers none.
    pub(super) fn into_single(mut self) -> Option<Append> {
        let is_single = self.is_later == [false] && self.answered == 0;
        self.appends.pop().filter(|_| is_single)
    }

    pub(crate) async fn run(mut self, api: &AppApi, whose: &Whose) -> Result<Done, Failure> {
        let ops = self.appends.len() + self.marks.len() + self.timers().count() + self.writes.len();
        check_count(whose, ops).map_err(Failure::Problem)?;
        if let Some(key) = self.key.take() {
            // Right behind the events.
            self.marks
                .insert(0, mark(whose, format!("{REQUEST}{key}"), self.fingerprint.to_record()));
        }
        if self.answered > 0 {
            let last = last_position(api.store(), whose.keyspace).await;
            let last = last.map_err(|error| Failure::Problem(whose.refused(error)))?;
            if self.answered > last.get() {
                return Err(Failure::Problem(no_position(&self.answered.to_string())));
            }
        }
        if self.is_later.len() > 1 {
            again::check_names(&self.appends, self.put_off()).map_err(Failure::Problem)?;
        }
        self.leave_out_known(api, whose).await?;
        let writes = self.timers().chain(&self.writes);
        let admitted = api.keyspaces().admit(whose.keyspace, writes).await;
        admitted.map_err(|error| Failure::Problem(whose.refused(error)))?;
        let mut failed = self.attempt(api, true).await;
        if failed.as_ref().is_ok_and(|done| !done.succeeded) {
            again::check_waiting(api, whose, &self.appends).await?;
            // Somebody may have put off the same events at the same moment.
            if self.leave_out_known(api, whose).await? {
                failed = self.attempt(api, true).await;
            }
        }
        if let Ok(done) = &failed
            && done.succeeded
        {
            return Ok(self.done(done));
        }
        // What was done before must be known again although it changed what it needed.
        let may_be_known = match &failed {
            Ok(_) | Err(StoreError::Rejected(Refused::RecordExists { .. })) => true,
            Err(StoreError::Rejected(_)) => !self.marks.is_empty(),
            Err(_) => false,
        };
        let found = if may_be_known { again::find(api, whose, &self).await? } else { Found::None };
        let is_more = |found: &Found| match found {
            // Of keys nobody could say whether they were written.
            _ if !self.writes.is_empty() => false,
            Found::Events(_) => !self.later.is_empty() || self.marks.iter().any(is_mark),
            Found::None | Found::Request(_) => false,
            Found::Some => true,
        };
        if is_more(&found) {
            let is_duplicate = matches!(found, Found::Events(_));
            match self.attempt(api, false).await {
                Ok(done) if done.succeeded => {
                    return Ok(Done { is_duplicate, ..self.done(&done) });
                }
                again => failed = again,
            }
        }
        if let Found::Events(Places { positions, revision })
        | Found::Request(Places { positions, revision }) = found
        {
            let positions = self.with_later(positions);
            return Ok(Done { positions, revision, is_duplicate: true });
        }
        Err(match failed {
            Ok(_) => Failure::Compared,
            Err(error) => Failure::Problem(whose.refused(error)),
        })
    }

    /// Leaves out events for later that wait already: at their time nobody could be told any more. Whether there was one.
    async fn leave_out_known(&mut self, api: &AppApi, whose: &Whose) -> Result<bool, Failure> {
        let count = self.later.len();
        if count > 0 {
            let mut are_new = again::are_new(api, whose, self.put_off()).await?.into_iter();
            self.later.retain(|_| are_new.next().unwrap_or_default());
        }
        Ok(self.later.len() < count)
    }

    /// Tries all of it. With `is_new`, no event may be there already.
    async fn attempt(&self, api: &AppApi, is_new: bool) -> Result<TxnResponse, StoreError> {
        let mut appends = self.appends.clone();
        let conditions: Vec<_> = match is_new {
            true => appends.iter_mut().filter_map(make_new).collect(),
            false => Vec::new(),
        };
        let appends = appends.into_iter().chain(self.marks.iter().cloned()).chain(conditions);
        let ops = appends.map(Op::Append).chain(self.timers().cloned());
        let then: Vec<Op> = ops.chain(self.writes.iter().cloned()).collect();
        if then.is_empty() && self.compares.is_empty() {
            return Ok(TxnResponse { succeeded: true, ..TxnResponse::default() });
        }
        // Of an event and another one of the same name that is to come, the second would be lost.
        let events = self.appends.iter().chain(self.put_off());
        let names = events.flat_map(|Append { keyspace, records, .. }| {
            let names = records.iter().filter_map(|record| record.dedup_key.as_deref());
            names.map(move |name| timer_is_absent(*keyspace, name))
        });
        let compares = names.chain(self.compares.iter().cloned()).collect();
        api.store().txn(Txn { compares, then, otherwise: Vec::new() }).await
    }

    /// The events for later.
    fn put_off(&self) -> impl Iterator<Item = &Append> {
        self.later.iter().map(|(append, _)| append)
    }

    /// The writes that keep them.
    fn timers(&self) -> impl Iterator<Item = &Op> {
        self.later.iter().flat_map(|(_, writes)| writes)
    }

    fn done(&self, done: &TxnResponse) -> Done {
        let (mut places, mut last) = (Vec::new(), None);
        for response in done.responses.iter().take(self.appends.len()) {
            if let OpResponse::Append { revision, positions } = response {
                places.extend(positions.iter().map(|position| Some(position.get())));
                last = Some(revision.get());
            }
        }
        let positions = self.with_later(places);
        Done { positions, revision: last, is_duplicate: false }
    }

    /// The positions of all events, from those of the ones that come now.
    fn with_later(&self, now: Vec<Option<u64>>) -> Vec<Option<u64>> {
        let mut now = now.into_iter();
        let place = |is_later: &bool| if *is_later { None } else { now.next().flatten() };
        self.is_later.iter().map(place).collect()
    }
}

fn no_position(text: &str) -> Problem {
    let detail = format!(
        "attribute `answers` is {text:?}, and must be the position of the event that it answers"
    );
    Problem::new(ProblemKind::InvalidEvent, detail)
}

/// Of a kind there is one mark only.
fn mark(whose: &Whose, once: String, record: StreamRecord) -> Append {
    let records = vec![StreamRecord { dedup_key: Some(once.into()), ..record }];
    let (keyspace, stream) = (whose.keyspace, Bytes::from(MARKS));
    Append { keyspace, stream, expect: AppendCondition::New, records }
}

/// Whether this is a mark, and no condition.
pub(super) fn is_mark(append: &Append) -> bool {
    append.expect == AppendCondition::New
}

/// Refuses events that are there already. What else the append expected is returned as a condition of its own.
fn make_new(append: &mut Append) -> Option<Append> {
    let expect = std::mem::replace(&mut append.expect, AppendCondition::New);
    if expect == AppendCondition::Any {
        return None;
    }
    let (keyspace, stream) = (append.keyspace, append.stream.clone());
    Some(Append { keyspace, stream, expect, records: Vec::new() })
}
