//! Converts scripted calls to store requests, and responses to outcomes.

use std::rc::Rc;
use std::time::Duration;

use synod_base::{KeyspaceId, LeaseId, Position, Revision};
use synod_keyspace::{
    Append, AppendCondition, ApplyEffects, Command, Compare, CompareOp, DeleteRange, Error,
    KeyCheck, KeyRange, KeyValue, Op, OpResponse, Put, RangeRequest, RangeResponse, RecordSelector,
    Txn, TxnResponse,
};
use synod_record::{
    CallOutcome, ClientId, ExpectedStreamState, FIRST_LOCK_KEY, Key, KeyRead, KeySpan, NO_LEASE,
    ObservedRecord, RECORDS_DROPPED, Serial, StoreCall, StreamCursors,
};
use synod_record::{
    build_record, decode_serial, encode_value, key_name, parse_key, revision_at, same_kind_query,
};
use synod_replica::MachineResponse;

/// The keyspace that clients use.
pub(crate) const KEYSPACE: KeyspaceId = KeyspaceId::new(1);

/// The request that implements a call.
#[derive(Clone, Debug)]
pub(crate) enum RequestPlan {
    KeepAlive(LeaseId),
    Propose(Rc<Command>),
    Read(RangeRequest, bool),
    ReadRecords { selector: RecordSelector, bytes_max: usize, is_linearizable: bool },
    Watch,
}

/// The client state needed to build a request.
pub(crate) struct PlanContext<'a> {
    pub(crate) client: ClientId,
    pub(crate) knowledge: &'a synod_record::ClientKnowledge,
    /// The store's id of the call's lease.
    pub(crate) lease: Option<LeaseId>,
    /// The create revision of the lock that the client holds, as far as it knows.
    pub(crate) lock_revision: Option<Revision>,
}

/// Builds the request for a call, or returns the reason why the call is impossible.
pub(crate) fn plan(
    call: &StoreCall,
    context: &PlanContext<'_>,
) -> Result<RequestPlan, &'static str> {
    let no_lease = "the client has no such lease";
    let cursors = context.knowledge.streams().cursors_for(call);
    Ok(match *call {
        StoreCall::Append { stream, serial, count, expect, has_dedup_key, .. } => {
            let record =
                |index| build_record(stream, (serial, index), context.client, has_dedup_key);
            let mut records: Vec<_> = (0..count).map(record).collect();
            if let Some((index, stored)) = cursors.duplicate_in(call) {
                records.insert(index, build_record(stream, (stored, 0), context.client, true));
            }
            txn(Txn::new(vec![Op::Append(Append {
                keyspace: KEYSPACE,
                stream: key_name(stream).as_str().into(),
                expect: append_condition(expect, (stream, serial), cursors),
                records,
            })]))
        }
        StoreCall::PutWithLease { key, id, serial } => {
            let put = put(FIRST_LOCK_KEY + key, serial, context.client);
            txn(Txn::new(vec![Op::Put(put.with_lease(LeaseId::new(id.into())))]))
        }
        StoreCall::CompareAndPut { key, serial } => {
            let check = match context.knowledge.last_seen(key) {
                Some(found) => KeyCheck::ModRevision(CompareOp::Equal, found.mod_revision),
                None => KeyCheck::CreateRevision(CompareOp::Equal, Revision::ZERO),
            };
            conditional(key, check, Op::Put(put(key, serial, context.client)))
        }
        StoreCall::Compact { keep } => {
            let newest = context.knowledge.newest_revision().get();
            let revision = Revision::new(newest.saturating_sub(keep));
            if revision == Revision::ZERO {
                return Err("no known revision to compact");
            }
            propose(Command::Compact { keyspace: KEYSPACE, revision })
        }
        StoreCall::Delete { key } => txn(Txn::new(vec![delete(key), read_revision(key)])),
        StoreCall::DeleteSpan { span } => {
            let delete = Op::Delete(DeleteRange::new(KEYSPACE, key_range(span)));
            txn(Txn::new(vec![delete, read_revision(span.start)]))
        }
        StoreCall::Get { key, linearizable } => RequestPlan::Read(
            RangeRequest::new(KEYSPACE, KeyRange::key(&*key_name(key))),
            linearizable,
        ),
        StoreCall::GetAll { linearizable } => {
            RequestPlan::Read(RangeRequest::new(KEYSPACE, KeyRange::all()), linearizable)
        }
        StoreCall::GetSpan { span, offset, limit, linearizable } => {
            let revision =
                offset.map(|offset| revision_at(context.knowledge.newest_revision(), offset));
            let whole = RangeRequest::new(KEYSPACE, key_range(span));
            RequestPlan::Read(RangeRequest { revision, limit, ..whole }, linearizable)
        }
        StoreCall::LeaseRevokeIf { id, key, holder, serial } => revoke_lease_if(
            LeaseId::new(id.into()),
            FIRST_LOCK_KEY + key,
            &encode_value(serial, holder),
        ),
        StoreCall::LeaseGrantWithId { id, ttl_ms } => {
            let ttl = Duration::from_millis(ttl_ms);
            propose(Command::LeaseGrant { id: LeaseId::new(id.into()), ttl })
        }
        StoreCall::LeaseGrant { ttl_ms, .. } => {
            let ttl = Duration::from_millis(ttl_ms);
            propose(Command::LeaseGrant { id: LeaseId::new(0), ttl })
        }
        StoreCall::LeaseKeepAlive { .. } => RequestPlan::KeepAlive(context.lease.ok_or(no_lease)?),
        StoreCall::LeaseRevoke { .. } => {
            propose(Command::LeaseRevoke { id: context.lease.ok_or(no_lease)? })
        }
        StoreCall::Lock { key, serial, .. } => {
            let key = FIRST_LOCK_KEY + key;
            let put = put(key, serial, context.client).with_lease(context.lease.ok_or(no_lease)?);
            conditional(key, KeyCheck::Absent, Op::Put(put))
        }
        StoreCall::Put { key, serial } => {
            txn(Txn::new(vec![Op::Put(put(key, serial, context.client))]))
        }
        StoreCall::PutBoth { first, second, serial } => txn(Txn::new(vec![
            Op::Put(put(first, serial, context.client)),
            Op::Put(put(second, serial, context.client)),
        ])),
        StoreCall::PutIfSpanUnchanged { span, key, serial } => {
            let check =
                KeyCheck::ModRevision(CompareOp::Less, context.knowledge.newest_revision().next());
            let compares = vec![Compare { keyspace: KEYSPACE, range: key_range(span), check }];
            let then = vec![Op::Put(put(key, serial, context.client))];
            txn(Txn { compares, then, otherwise: vec![read_revision(key)] })
        }
        StoreCall::ReadStreamBackward { stream, bytes_max, linearizable } => {
            let selector = match cursors.backward_from {
                Position::ZERO => RecordSelector::Last(key_name(stream).as_str().into()),
                position => RecordSelector::BackwardFrom(position),
            };
            read_records(selector, bytes_max, linearizable)
        }
        StoreCall::ReadAllStreams { bytes_max, linearizable } => {
            read_records(RecordSelector::After(cursors.read_position), bytes_max, linearizable)
        }
        StoreCall::ReadStream { stream, bytes_max, linearizable } => {
            let stream = key_name(stream).as_str().into();
            read_records(
                RecordSelector::Stream { stream, after: cursors.forward_after },
                bytes_max,
                linearizable,
            )
        }
        StoreCall::Unlock { key } => {
            let token = context.lock_revision.ok_or("the client does not hold the lock")?;
            let key = FIRST_LOCK_KEY + key;
            let held = KeyCheck::CreateRevision(CompareOp::Equal, token);
            conditional(key, held, delete(key))
        }
        StoreCall::Watch { .. } => RequestPlan::Watch,
        StoreCall::ZooKeeper(_) => return Err("the members have no ZooKeeper front"),
    })
}

pub(crate) fn key_range(span: KeySpan) -> KeyRange {
    KeyRange::Span(key_name(span.start).as_str().into(), key_name(span.end).as_str().into())
}

/// Revokes the lease if the key is its only one and has this value.
fn revoke_lease_if(id: LeaseId, key: Key, value: &[u8]) -> RequestPlan {
    let name = key_name(key);
    let check = KeyCheck::Value(CompareOp::Equal, value.into());
    let compares = vec![Compare { keyspace: KEYSPACE, range: KeyRange::key(&*name), check }];
    propose(Command::LeaseRevokeIf { id, keys: vec![(KEYSPACE, name.as_str().into())], compares })
}

fn append_condition(
    expect: ExpectedStreamState,
    (stream, serial): (Key, Serial),
    cursors: StreamCursors,
) -> AppendCondition {
    match expect {
        ExpectedStreamState::Anything => AppendCondition::Any,
        ExpectedStreamState::New => AppendCondition::New,
        ExpectedStreamState::NoUnreadOfSameKind => AppendCondition::Unmatched {
            query: same_kind_query(stream, serial),
            after: cursors.read_position,
        },
        ExpectedStreamState::Revision => AppendCondition::Revision(cursors.revision),
    }
}

fn read_records(selector: RecordSelector, bytes_max: u32, is_linearizable: bool) -> RequestPlan {
    RequestPlan::ReadRecords { selector, bytes_max: bytes_max as usize, is_linearizable }
}

fn propose(command: Command) -> RequestPlan {
    RequestPlan::Propose(Rc::new(command))
}

fn txn(txn: Txn) -> RequestPlan {
    propose(Command::Txn(txn))
}

/// Builds a transaction that runs `then` if the key passes `check`, and otherwise reads the key.
fn conditional(key: Key, check: KeyCheck, then: Op) -> RequestPlan {
    let range = KeyRange::key(&*key_name(key));
    let read_key = Op::Range(RangeRequest::new(KEYSPACE, range.clone()));
    let compare = Compare { keyspace: KEYSPACE, range, check };
    txn(Txn { compares: vec![compare], then: vec![then], otherwise: vec![read_key] })
}

fn put(key: Key, serial: Serial, client: ClientId) -> Put {
    Put::new(KEYSPACE, &*key_name(key), &encode_value(serial, client))
}

fn delete(key: Key) -> Op {
    Op::Delete(DeleteRange::new(KEYSPACE, KeyRange::key(&*key_name(key))))
}

/// Builds a count-only read, so that the response carries the store's revision even if the
/// transaction changes nothing.
fn read_revision(key: Key) -> Op {
    let range = KeyRange::key(&*key_name(key));
    Op::Range(RangeRequest { count_only: true, ..RangeRequest::new(KEYSPACE, range) })
}

/// Converts a response to the call's outcome.
pub(crate) fn outcome(call: &StoreCall, response: MachineResponse) -> CallOutcome {
    use synod_keyspace::CommandOutcome;

    match response {
        MachineResponse::Applied(ApplyEffects { outcome, .. }) => match outcome {
            CommandOutcome::Compacted => CallOutcome::Written {
                // The caller fills in the requested revision.
                revision: Revision::ZERO,
                succeeded: true,
                found: None,
            },
            CommandOutcome::LeaseGranted(lease) => {
                CallOutcome::Lease { id: lease.id.get(), ttl_ms: millis(lease.ttl) }
            }
            CommandOutcome::LeaseRevoked(lease) => {
                CallOutcome::Lease { id: lease.get(), ttl_ms: 0 }
            }
            CommandOutcome::Noop => CallOutcome::Failed("the lease's keys have changed"),
            CommandOutcome::Txn(response) => match response.responses.first() {
                Some(OpResponse::Append { revision, positions }) => {
                    CallOutcome::Appended { revision: *revision, positions: positions.clone() }
                }
                _ => write_outcome(call, &response),
            },
            _ => CallOutcome::Failed("unexpected response type"),
        },
        MachineResponse::Lease(status) => {
            CallOutcome::Lease { id: status.lease.get(), ttl_ms: millis(status.remaining) }
        }
        MachineResponse::Range(RangeResponse { kvs, revision, .. }) => {
            let reads = kvs.iter().filter_map(|kv| decode_read(kv)).collect();
            CallOutcome::Keys { revision, reads }
        }
        MachineResponse::Records { records, next, .. } => {
            let records =
                records.iter().map(|record| ObservedRecord::from_stored(record)).collect();
            CallOutcome::Records { records, next }
        }
        MachineResponse::WatchOpened { start } => {
            CallOutcome::Written { revision: start, succeeded: true, found: None }
        }
        _ => CallOutcome::Failed("unexpected response type"),
    }
}

fn write_outcome(call: &StoreCall, response: &TxnResponse) -> CallOutcome {
    let mut revision = Revision::ZERO;
    let mut found = None;
    let mut deleted = None;
    for part in &response.responses {
        match part {
            OpResponse::Delete { deleted: keys, .. } => deleted = Some(*keys > 0),
            OpResponse::Range(range) => {
                revision = revision.max(range.revision);
                found = range.kvs.first().and_then(|kv| decode_read(kv));
            }
            OpResponse::Append { .. } | OpResponse::Put { .. } | OpResponse::Txn(_) => {}
        }
    }
    let changed = response.changed.iter().find(|(keyspace, _)| *keyspace == KEYSPACE);
    let revision = changed.map_or(revision, |(_, revision)| *revision);
    let succeeded = match call {
        StoreCall::Delete { .. } | StoreCall::DeleteSpan { .. } => deleted == Some(true),
        _ => response.succeeded && deleted != Some(false),
    };
    CallOutcome::Written { revision, succeeded, found }
}

/// Decodes a stored key, or returns `None` if no client wrote it.
pub(crate) fn decode_read(kv: &KeyValue) -> Option<KeyRead> {
    Some(KeyRead {
        key: parse_key(&kv.key)?,
        serial: decode_serial(&kv.value)?,
        mod_revision: kv.mod_revision,
        create_revision: kv.create_revision,
    })
}

/// Returns a static description of a store error.
pub(crate) fn failure_reason(error: &Error) -> &'static str {
    match error {
        Error::Compacted { .. } => "the revision is compacted",
        Error::DuplicateKey => "one key is written twice",
        Error::FutureRevision { .. } => "the revision is in the future",
        Error::LeaseExists(_) => "the lease exists",
        Error::LeaseNotFound(_) => NO_LEASE,
        Error::LeaseTtlOutOfRange => "the lease's TTL is out of range",
        Error::QuotaExceeded { .. } => "the keyspace is full",
        Error::RecordExists { .. } => "the record already exists",
        Error::RecordsDropped { .. } => RECORDS_DROPPED,
        Error::AppendConflict { .. } => "a conflicting record exists",
        Error::ResponseEvicted { .. } => "the response is no longer cached",
        Error::SessionExpired { .. } => "the session has expired",
        Error::StreamRevisionMismatch { .. } => "the stream is at another revision",
        _ => "the request is not valid",
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
