//! Reading records back: whoever reads gets what stands there, in order and without gap, from any member, and a
//! linearizable read misses nothing that anybody had been told of before.

use synod_base::Position;
use synod_record::{CallOutcome, Key, Observation, ObservedRecord, StoreCall};

use crate::calls::TrackedCall;
use crate::oracle::{Oracle, OracleContext, OracleError};

/// Judges each answer by what stands in the streams.
#[derive(Debug, Default)]
pub(crate) struct RecordReadOracle;

impl Oracle for RecordReadOracle {
    const NAME: &'static str = "record-reads";

    fn observe(
        &mut self,
        cx: &OracleContext<'_>,
        observation: &Observation<'_>,
    ) -> Result<(), OracleError> {
        let Observation::Returned { op, outcome: CallOutcome::Records { records, next }, .. } =
            observation
        else {
            return Ok(());
        };
        let Some(op) = cx.calls.get(*op) else { return Ok(()) };
        if let Some(other) = records.iter().find(|read| cx.records.get(read.position) != Some(read))
        {
            return fail(op, &format!("read #{} at position {}", other.serial, other.position));
        }
        let problem = match op.call {
            StoreCall::ReadBack { stream, linearizable, .. } => {
                let floor = if linearizable { op.position } else { Position::ZERO };
                check_backward(cx, op, cx.records.last(stream, floor), records, *next)
            }
            StoreCall::ReadOn { linearizable, .. } => {
                check_forward(op, linearizable, records, *next)
            }
            StoreCall::ReadStream { stream, linearizable, .. } => {
                let floor = if linearizable { op.position } else { Position::ZERO };
                check_stream(cx, op, (stream, floor), records, *next)
            }
            _ => None,
        };
        problem.map_or(Ok(()), |problem| fail(op, &problem))
    }
}

/// All records after where the client had read.
fn check_forward(
    op: &TrackedCall,
    linearizable: bool,
    records: &[ObservedRecord],
    next: Position,
) -> Option<String> {
    let mut last = op.streams.read_position;
    for record in records {
        if record.position != last.next() {
            return Some(format!("read position {} after {last}", record.position));
        }
        last = record.position;
    }
    if next != last {
        return Some(format!("read up to {last}, and is to go on after {next}"));
    }
    let is_short = records.is_empty() && linearizable && last < op.position;
    is_short.then(|| format!("read nothing after {last}, and {} was known", op.position))
}

/// A stream onwards. What is between its records and `next`, or was known before, is none of it.
fn check_stream(
    cx: &OracleContext<'_>,
    op: &TrackedCall,
    (stream, floor): (Key, Position),
    records: &[ObservedRecord],
    next: Position,
) -> Option<String> {
    let mut last = op.streams.forward;
    for record in records {
        if record.stream != stream || record.revision != last.next() {
            return Some(format!("read revision {} after {last}", record.revision));
        }
        last = record.revision;
    }
    let until = if records.is_empty() { next.max(floor) } else { next };
    let missed = cx.records.last(stream, until).filter(|record| record.revision > last)?;
    let (revision, position) = (missed.revision, missed.position);
    Some(format!("read up to {last}, {next}, and not revision {revision} at position {position}"))
}

/// A stream from its last record, or from where the last read ended, back. `least` is the last that was known.
fn check_backward(
    cx: &OracleContext<'_>,
    op: &TrackedCall,
    newest_seen: Option<&ObservedRecord>,
    records: &[ObservedRecord],
    next: Position,
) -> Option<String> {
    let start = op.streams.backward;
    let first = records.first().map(|record| record.position);
    if start > Position::ZERO && first != Some(start) {
        return Some(format!("read {first:?}, and asked for {start}"));
    }
    let newest_seen = newest_seen.map(|record| record.position);
    if start == Position::ZERO && first < newest_seen {
        return Some(format!("took {first:?} for the last of a stream that has {newest_seen:?}"));
    }
    let is_in_stream = |record: &ObservedRecord| match op.call {
        StoreCall::ReadBack { stream, .. } => record.stream == stream,
        _ => true,
    };
    let last = records.last()?;
    let is_linked = |pair: &[ObservedRecord]| pair[0].previous == pair[1].position;
    let is_contiguous = records.iter().all(is_in_stream) && records.windows(2).all(is_linked);
    let newest = cx.records.newest();
    (!is_contiguous || next != last.previous)
        .then(|| format!("read a stream with gaps back from {first:?} of {newest}, then {next}"))
}

fn fail(op: &TrackedCall, message: &str) -> Result<(), OracleError> {
    let client = op.client;
    Err(OracleError::client(client, format!("c{client} {message}")))
}
