//! Converts transactions to etcd's requests, and their responses back.

use synod_base::{LeaseId, Revision};
use synod_etcd_proto::etcdserverpb as pb;
use synod_etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use synod_etcd_proto::etcdserverpb::request_op::Request;
use synod_etcd_proto::etcdserverpb::response_op::Response;
use synod_store::{
    Compare, CompareOp, Error, KeyCheck, LeaseChange, OnExpiry, Op, OpResponse, Put, SYNOD, Txn,
    TxnResponse, ValueChange,
};

use crate::convert::{KeyPrefix, check_keyspace, lease_number, revision, signed, unsigned};

/// Converts a transaction, which must have been validated.
pub(crate) fn to_request(prefix: &KeyPrefix, txn: &Txn) -> Result<pb::TxnRequest, Error> {
    let ops =
        |ops: &[Op]| ops.iter().map(|op| convert_op(prefix, op)).collect::<Result<Vec<_>, Error>>();
    let compares = txn.compares.iter().map(|compare| convert_compare(prefix, compare));
    Ok(pb::TxnRequest {
        compare: compares.collect::<Result<_, Error>>()?,
        success: ops(&txn.then)?,
        failure: ops(&txn.otherwise)?,
    })
}

fn convert_op(prefix: &KeyPrefix, op: &Op) -> Result<pb::RequestOp, Error> {
    let request = match op {
        Op::Append(_) => return Err(Error::Unsupported { feature: "streams".into() }),
        Op::Delete(delete) => {
            check_keyspace(delete.keyspace)?;
            let (key, range_end) = prefix.range(&delete.range);
            Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key: key.into(),
                range_end: range_end.into(),
                prev_kv: delete.return_prev,
            })
        }
        Op::Put(put) => Request::RequestPut(convert_put(prefix, put)?),
        Op::Range(range) => {
            check_keyspace(range.keyspace)?;
            Request::RequestRange(prefix.range_request(range))
        }
        Op::Txn(txn) => Request::RequestTxn(to_request(prefix, txn)?),
    };
    Ok(pb::RequestOp { request: Some(request) })
}

fn convert_put(prefix: &KeyPrefix, put: &Put) -> Result<pb::PutRequest, Error> {
    check_keyspace(put.keyspace)?;
    if put.suffix.is_some() {
        return Err(Error::Unsupported { feature: "generated key suffixes".into() });
    }
    let lease = match put.lease {
        LeaseChange::Clear | LeaseChange::Keep => 0,
        LeaseChange::Set(attach) if attach.on_expiry == OnExpiry::Delete => {
            lease_number(attach.lease)
        }
        LeaseChange::Set(_) => {
            return Err(Error::Unsupported { feature: "leases that detach their keys".into() });
        }
    };
    let value = match &put.value {
        ValueChange::Keep => Vec::new(),
        ValueChange::Set(value) => value.to_vec(),
    };
    Ok(pb::PutRequest {
        key: prefix.key(&put.key).into(),
        value: value.into(),
        lease,
        prev_kv: put.return_prev,
        ignore_value: put.value == ValueChange::Keep,
        ignore_lease: put.lease == LeaseChange::Keep,
    })
}

fn convert_compare(prefix: &KeyPrefix, compare: &Compare) -> Result<pb::Compare, Error> {
    check_keyspace(compare.keyspace)?;
    let (key, range_end) = prefix.range(&compare.range);
    let (ordering, target, union) = match &compare.check {
        // Every existing key has a nonzero create revision.
        KeyCheck::Absent => {
            (CompareOp::Equal, CompareTarget::Create, TargetUnion::CreateRevision(0))
        }
        KeyCheck::CreateRevision(ordering, revision) => {
            (*ordering, CompareTarget::Create, TargetUnion::CreateRevision(signed(*revision)))
        }
        KeyCheck::Lease(ordering, lease) => {
            (*ordering, CompareTarget::Lease, TargetUnion::Lease(lease.cast_signed()))
        }
        KeyCheck::ModRevision(ordering, revision) => {
            (*ordering, CompareTarget::Mod, TargetUnion::ModRevision(signed(*revision)))
        }
        KeyCheck::Value(ordering, value) => {
            (*ordering, CompareTarget::Value, TargetUnion::Value(value.to_vec().into()))
        }
        KeyCheck::Version(ordering, version) => {
            (*ordering, CompareTarget::Version, TargetUnion::Version(version.cast_signed()))
        }
    };
    let result = match ordering {
        CompareOp::Equal => CompareResult::Equal,
        CompareOp::Greater => CompareResult::Greater,
        CompareOp::Less => CompareResult::Less,
        CompareOp::NotEqual => CompareResult::NotEqual,
    };
    Ok(pb::Compare {
        result: result.into(),
        target: target.into(),
        key: key.into(),
        range_end: range_end.into(),
        target_union: Some(union),
    })
}

/// Converts etcd's response to `txn`.
pub(crate) fn from_response(
    prefix: &KeyPrefix,
    txn: &Txn,
    txn_response: &pb::TxnResponse,
) -> TxnResponse {
    let txn_revision =
        txn_response.header.as_ref().map_or(Revision::ZERO, |header| revision(header.revision));
    let (mut converted, has_changed) = convert_response(prefix, txn, txn_response, txn_revision);
    converted.changed = if has_changed { vec![(SYNOD, txn_revision)] } else { Vec::new() };
    converted
}

/// Converts a possibly nested response, and returns whether anything was written.
fn convert_response(
    prefix: &KeyPrefix,
    txn: &Txn,
    txn_response: &pb::TxnResponse,
    txn_revision: Revision,
) -> (TxnResponse, bool) {
    let ops = if txn_response.succeeded { &txn.then } else { &txn.otherwise };
    let mut has_changed = false;
    let pairs = ops.iter().zip(txn_response.responses.iter().map(|response| &response.response));
    let responses = pairs.filter_map(|(op, response)| {
        Some(match (op, response.as_ref()?) {
            (Op::Put(put), Response::ResponsePut(result)) => {
                has_changed = true;
                let prev = result.prev_kv.as_ref().map(|prev| prefix.key_value(prev));
                OpResponse::Put { key: put.key.clone(), prev }
            }
            (_, Response::ResponseDeleteRange(result)) => {
                has_changed |= result.deleted > 0;
                let prev = result.prev_kvs.iter().map(|prev| prefix.key_value(prev)).collect();
                let deleted = usize::try_from(unsigned(result.deleted)).unwrap_or(usize::MAX);
                OpResponse::Delete { deleted, prev }
            }
            (_, Response::ResponseRange(result)) => {
                OpResponse::Range(prefix.range_response(result, txn_revision))
            }
            (Op::Txn(txn), Response::ResponseTxn(result)) => {
                let (converted, nested_has_changed) =
                    convert_response(prefix, txn, result, txn_revision);
                has_changed |= nested_has_changed;
                OpResponse::Txn(converted)
            }
            _ => return None,
        })
    });
    let responses = responses.collect();
    (TxnResponse { succeeded: txn_response.succeeded, changed: Vec::new(), responses }, has_changed)
}

/// Returns the leases that a transaction attaches keys to.
pub(crate) fn leases(txn: &Txn) -> Vec<LeaseId> {
    let ops = txn.then.iter().chain(&txn.otherwise);
    let leases = ops.flat_map(|op| match op {
        Op::Put(Put { lease: LeaseChange::Set(attach), .. }) => vec![attach.lease],
        Op::Txn(txn) => leases(txn),
        Op::Append(_) | Op::Delete(_) | Op::Put(_) | Op::Range(_) => Vec::new(),
    });
    leases.collect()
}
