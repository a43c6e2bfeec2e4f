//! Short trace labels and hash fingerprints for messages, calls and outcomes.

use synod_base::LogPosition;
use synod_keyspace::{Command, Op, RecordSelector, Txn};
use synod_raft::{AppendOutcome, MessageBody, RaftMessage};
use synod_record::{
    CallOutcome, ExpectedStreamState, FIRST_LOCK_KEY, KeyRead, ObservedRecord, StoreCall,
    decode_serial, key_name,
};

use super::StoreNode;
use super::wire::{SimRequestBody, SimResponseBody};
use crate::node::Packet;

/// Returns the packet's contribution to the run's hash.
pub(crate) fn fingerprint(packet: &Packet<StoreNode>) -> u64 {
    let mix = |tag: u64, parts: [u64; 3]| {
        parts.iter().fold(tag.wrapping_mul(0x9e37_79b9_7f4a_7c15), |mixed, part| {
            (mixed.rotate_left(23) ^ part).wrapping_mul(0xd6e8_feb8_6659_fd93)
        })
    };
    let position = |position: LogPosition| position.term.get() << 40 ^ position.index.get();
    match packet {
        Packet::Request(request) => match &request.body {
            SimRequestBody::Credit { consumed, is_ping } => {
                mix(1, [request.request_id, *consumed, u64::from(*is_ping)])
            }
            SimRequestBody::KeepAlive { lease } => mix(2, [request.request_id, lease.get(), 0]),
            SimRequestBody::Propose { session, sequence, .. } => {
                mix(3, [request.request_id, session.get(), *sequence])
            }
            SimRequestBody::Read { is_linearizable, .. } => {
                mix(4, [request.request_id, u64::from(*is_linearizable), 0])
            }
            SimRequestBody::ReadRecords { bytes_max, is_linearizable, .. } => {
                mix(26, [request.request_id, u64::from(*is_linearizable), *bytes_max as u64])
            }
            SimRequestBody::Watch { from, credit, .. } => {
                mix(5, [request.request_id, from.get(), u64::from(*credit)])
            }
        },
        Packet::Response(response) => match &response.body {
            SimResponseBody::Alive { sent_batches: sent } => {
                mix(6, [response.request_id, *sent, 0])
            }
            SimResponseBody::Result(result) => {
                mix(7, [response.request_id, u64::from(result.is_ok()), 0])
            }
            SimResponseBody::Batch { batch_index: sequence, events, revision } => {
                mix(8, [response.request_id ^ sequence << 32, events.len() as u64, revision.get()])
            }
            SimResponseBody::Ended { batch_index: sequence, .. } => {
                mix(9, [response.request_id, *sequence, 0])
            }
            SimResponseBody::WatchNotFound => mix(10, [response.request_id, 0, 0]),
        },
        Packet::Message(message) => {
            let term = message.term.get();
            match &message.body {
                MessageBody::AppendEntries {
                    prev,
                    entries,
                    commit,
                    fully_replicated: _,
                    round,
                } => mix(
                    11,
                    [
                        term ^ position(*prev) << 8,
                        commit.get() ^ (entries.len() as u64) << 40,
                        *round,
                    ],
                ),
                MessageBody::AppendResponse { outcome, round } => match outcome {
                    AppendOutcome::Matched { last } => mix(12, [term, last.get(), *round]),
                    AppendOutcome::Mismatch { prev, hint, .. } => {
                        mix(13, [term ^ prev.get() << 8, position(*hint), *round])
                    }
                },
                MessageBody::Committed { last } => mix(23, [term, position(*last), 0]),
                MessageBody::Forward { stream, first, commands } => {
                    mix(24, [term ^ stream, *first, commands.len() as u64])
                }
                MessageBody::ForwardMissing { stream, next } => mix(25, [term, *stream, *next]),
                MessageBody::PreVote { last } => mix(14, [term, position(*last), 0]),
                MessageBody::PreVoteResponse { granted } => mix(15, [term, u64::from(*granted), 0]),
                MessageBody::ReadIndex { id } => mix(16, [term, *id, 0]),
                MessageBody::ReadIndexResponse { id, index } => mix(17, [term, *id, index.get()]),
                MessageBody::Records { first, offset, bytes, .. } => {
                    mix(26, [term ^ first.get(), *offset, bytes.len() as u64])
                }
                MessageBody::RecordsWanted { first, offset, .. } => {
                    mix(27, [term, first.get(), *offset])
                }
                MessageBody::RequestVote { last, is_transfer } => {
                    mix(18, [term, position(*last), u64::from(*is_transfer)])
                }
                MessageBody::SnapshotChunk { snapshot, offset, digest, .. } => {
                    mix(19, [term ^ position(snapshot.position), *offset, *digest])
                }
                MessageBody::SnapshotResponse { snapshot, next, is_done } => {
                    mix(20, [term ^ position(*snapshot), *next, u64::from(*is_done)])
                }
                MessageBody::TimeoutNow => mix(21, [term, 0, 0]),
                MessageBody::VoteResponse { granted } => mix(22, [term, u64::from(*granted), 0]),
            }
        }
    }
}

pub(crate) fn label(packet: &Packet<StoreNode>) -> String {
    match packet {
        Packet::Request(client_request) => match &client_request.body {
            SimRequestBody::Credit { consumed, .. } => format!("watched {consumed}"),
            SimRequestBody::KeepAlive { .. } => "keep-alive".into(),
            SimRequestBody::Propose { command, sequence, .. } => match sequence {
                0 => command_label(command),
                sequence => format!("{} (request {sequence})", command_label(command)),
            },
            SimRequestBody::Read { request, is_linearizable } => {
                let kind = if *is_linearizable { "read" } else { "stale read" };
                match &request.range {
                    synod_keyspace::KeyRange::Key(key) => {
                        format!("{kind} {}", String::from_utf8_lossy(key))
                    }
                    synod_keyspace::KeyRange::Span(..) => format!("{kind} span"),
                    synod_keyspace::KeyRange::From(_) => format!("{kind} all"),
                }
            }
            SimRequestBody::ReadRecords { selector, .. } => match selector {
                RecordSelector::After(after) => format!("records after {after}"),
                RecordSelector::BackwardFrom(from) => format!("records back from {from}"),
                RecordSelector::Stream { stream, after } => {
                    format!("records of {} after {after}", String::from_utf8_lossy(stream))
                }
                RecordSelector::Last(stream) => {
                    format!("last of {}", String::from_utf8_lossy(stream))
                }
            },
            SimRequestBody::Watch { from, .. } => format!("watch from {from}"),
        },
        Packet::Response(response) => match &response.body {
            SimResponseBody::Alive { .. } => "watch alive".into(),
            SimResponseBody::Result(result) => match &**result {
                Ok(_) => "response".into(),
                Err(error) => error.to_string(),
            },
            SimResponseBody::Batch { events, revision, .. } => {
                format!("{} events up to {revision}", events.len())
            }
            SimResponseBody::Ended { error, .. } => format!("watch ends: {error}"),
            SimResponseBody::WatchNotFound => "no such watch".into(),
        },
        Packet::Message(message) => message_label(message),
    }
}

/// Returns a short trace label for a Raft message.
#[must_use]
pub fn message_label(message: &RaftMessage) -> String {
    let term = message.term;
    match &message.body {
        MessageBody::AppendEntries { prev, entries, commit, .. } => {
            match (entries.first(), entries.last()) {
                (Some(first), Some(last)) => {
                    format!("append {}..{} t{term} c{commit}", first.index(), last.index())
                }
                _ => format!("heartbeat after {} t{term} c{commit}", prev.index),
            }
        }
        MessageBody::AppendResponse { outcome, .. } => match outcome {
            AppendOutcome::Matched { last } => format!("matched {last} t{term}"),
            AppendOutcome::Mismatch { prev, hint, has_lost_entries } => {
                let suffix = if *has_lost_entries { ", damaged" } else { "" };
                format!("mismatch at {prev}, try {hint}{suffix} t{term}")
            }
        },
        MessageBody::Committed { last } => format!("committed {last} t{term}"),
        MessageBody::Forward { first, commands, .. } => match commands.len() as u64 {
            0 => format!("anything missing before #{first}? t{term}"),
            count => format!("propose #{first}..#{} t{term}", first + count - 1),
        },
        MessageBody::ForwardMissing { next, .. } => format!("missing from #{next} t{term}"),
        MessageBody::PreVote { last } => format!("pre-vote t{term}? last {last}"),
        MessageBody::PreVoteResponse { granted } => {
            format!("{} t{term}", if *granted { "would vote" } else { "would not vote" })
        }
        MessageBody::ReadIndex { .. } => "read index?".into(),
        MessageBody::ReadIndexResponse { index, .. } => format!("read index {index}"),
        MessageBody::Records { first, offset, bytes, .. } => {
            format!("records from {first} on [{offset}, +{}]", bytes.len())
        }
        MessageBody::RecordsWanted { first, offset, .. } => {
            format!("records from {first} on [{offset}, ...]?")
        }
        MessageBody::RequestVote { last, is_transfer } => {
            let reason = if *is_transfer { " (handed over)" } else { "" };
            format!("vote t{term}? last {last}{reason}")
        }
        MessageBody::SnapshotChunk { snapshot, offset, bytes, .. } => {
            format!("snapshot {} [{offset}, +{}] t{term}", snapshot.position, bytes.len())
        }
        MessageBody::SnapshotResponse { snapshot, next, is_done } => {
            if *is_done {
                format!("has snapshot {snapshot}")
            } else {
                format!("snapshot {snapshot} up to {next}")
            }
        }
        MessageBody::TimeoutNow => format!("campaign now t{term}"),
        MessageBody::VoteResponse { granted } => {
            format!("{} t{term}", if *granted { "vote" } else { "no vote" })
        }
    }
}

pub(crate) fn command_label(command: &Command) -> String {
    match command {
        Command::Compact { revision, .. } => format!("compact {revision}"),
        Command::LeaseGrant { .. } => "grant a lease".into(),
        Command::LeaseRevoke { .. } => "revoke the lease".into(),
        Command::LeaseRevokeIf { .. } => "revoke the lease if unchanged".into(),
        Command::SessionOpen => "open a session".into(),
        Command::Txn(txn) => txn_label(txn),
        _ => "command".into(),
    }
}

fn txn_label(txn: &Txn) -> String {
    let condition = if txn.compares.is_empty() { "" } else { "if unchanged " };
    let ops = txn.then.iter().filter_map(|op| match op {
        Op::Append(append) => {
            let stream = String::from_utf8_lossy(&append.stream);
            Some(format!("append {} to {stream}", append.records.len()))
        }
        Op::Delete(delete) => match &delete.range {
            synod_keyspace::KeyRange::Key(key) => {
                Some(format!("delete {}", String::from_utf8_lossy(key)))
            }
            _ => Some("delete".into()),
        },
        Op::Put(put) => {
            let value = match &put.value {
                synod_keyspace::ValueChange::Set(value) => decode_serial(value),
                synod_keyspace::ValueChange::Keep => None,
            };
            let key = String::from_utf8_lossy(&put.key).into_owned();
            Some(value.map_or(key.clone(), |serial| format!("put {key}=#{serial}")))
        }
        _ => None,
    });
    format!("{condition}{}", ops.collect::<Vec<_>>().join(", "))
}

/// Returns a short trace label for a call.
pub(crate) fn call(call: &StoreCall) -> String {
    let read_verb = |linearizable: bool| if linearizable { "get" } else { "stale get" };
    match call {
        StoreCall::Append { stream, serial, count, expect, has_dedup_key, duplicate_at } => {
            let duplicate = if duplicate_at.is_some() { " and a duplicate" } else { "" };
            let once = if *has_dedup_key { " once" } else { "" };
            let condition = match expect {
                ExpectedStreamState::Anything => "",
                ExpectedStreamState::New => " if new",
                ExpectedStreamState::NoUnreadOfSameKind => " if none of its kind is new",
                ExpectedStreamState::Revision => " if unchanged",
            };
            format!("append {count} #{serial}{duplicate} to {}{once}{condition}", key_name(*stream))
        }
        StoreCall::PutWithLease { key, id, serial } => {
            format!("put {}=#{serial} under lease {id}", key_name(FIRST_LOCK_KEY + key))
        }
        StoreCall::CompareAndPut { key, serial } => {
            format!("put {}=#{serial} if unchanged", key_name(*key))
        }
        StoreCall::Compact { keep } => format!("compact, keep {keep}"),
        StoreCall::Delete { key } => format!("delete {}", key_name(*key)),
        StoreCall::DeleteSpan { span } => format!("delete {span}"),
        StoreCall::Get { key, linearizable } => {
            format!("{} {}", read_verb(*linearizable), key_name(*key))
        }
        StoreCall::GetAll { linearizable } => format!("{} all", read_verb(*linearizable)),
        StoreCall::GetSpan { span, offset, limit, linearizable } => {
            let at = offset.map_or(String::new(), |offset| format!(" at {offset:+}"));
            let limit = limit.map_or(String::new(), |limit| format!(", first {limit}"));
            format!("{} {span}{at}{limit}", read_verb(*linearizable))
        }
        StoreCall::LeaseRevokeIf { id, serial, .. } => {
            format!("revoke lease {id} if it holds #{serial}")
        }
        StoreCall::LeaseGrantWithId { id, ttl_ms } => format!("claim lease {id} {ttl_ms} ms"),
        StoreCall::LeaseGrant { lease, ttl_ms } => format!("grant lease {lease} {ttl_ms} ms"),
        StoreCall::LeaseKeepAlive { lease } => format!("keep lease {lease}"),
        StoreCall::LeaseRevoke { lease } => format!("revoke lease {lease}"),
        StoreCall::Lock { key, serial, .. } => {
            format!("take {} #{serial}", key_name(FIRST_LOCK_KEY + key))
        }
        StoreCall::Put { key, serial } => format!("put {}=#{serial}", key_name(*key)),
        StoreCall::PutBoth { first, second, serial } => {
            format!("put {}, {}=#{serial}", key_name(*first), key_name(*second))
        }
        StoreCall::PutIfSpanUnchanged { span, key, serial } => {
            format!("put {}=#{serial} if {span} is unchanged", key_name(*key))
        }
        StoreCall::ReadStreamBackward { stream, .. } => {
            format!("records of {} back", key_name(*stream))
        }
        StoreCall::ReadStream { stream, .. } => format!("more records of {}", key_name(*stream)),
        StoreCall::ReadAllStreams { .. } => "more records".into(),
        StoreCall::Unlock { key } => format!("free {}", key_name(FIRST_LOCK_KEY + key)),
        StoreCall::Watch { credit, span: None } => format!("watch, {credit} at a time"),
        StoreCall::Watch { credit, span: Some(span) } => {
            format!("watch {span}, {credit} at a time")
        }
        StoreCall::ZooKeeper(_) => "a ZooKeeper call".into(),
    }
}

/// Returns a short trace label for an outcome.
pub(crate) fn outcome(outcome: &CallOutcome) -> String {
    let read = |read: &KeyRead| format!("{}=#{}", key_name(read.key), read.serial);
    match outcome {
        CallOutcome::Appended { revision, positions } => {
            let positions = positions.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
            format!("stored at {positions}, revision {revision}")
        }
        CallOutcome::Failed(reason) => format!("failed: {reason}"),
        CallOutcome::Lease { id, ttl_ms } => format!("lease {id:x} {ttl_ms} ms"),
        CallOutcome::Records { records, next } => {
            let record =
                |record: &ObservedRecord| format!("{}:#{}", record.position, record.serial);
            let records = records.iter().map(record).collect::<Vec<_>>().join(" ");
            format!("[{records}], then {next}")
        }
        CallOutcome::Keys { revision, reads } => {
            let reads = reads.iter().map(read).collect::<Vec<_>>().join(" ");
            format!("[{reads}] at {revision}")
        }
        CallOutcome::Unknown => "unknown".into(),
        CallOutcome::Written { revision, succeeded: true, .. } => format!("done at {revision}"),
        CallOutcome::Written { revision, found, .. } => {
            let found = found.as_ref().map_or("absent".into(), read);
            format!("condition failed: {found} at {revision}")
        }
    }
}
