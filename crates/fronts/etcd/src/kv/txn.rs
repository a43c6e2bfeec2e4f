//! The `Txn` method, which evaluates compares and then runs one branch, all at one revision.

use synod_access::{KeyAccess, RequiredAccess};
use synod_etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use synod_etcd_proto::etcdserverpb::request_op::Request;
use synod_etcd_proto::etcdserverpb::response_op::Response;
use synod_etcd_proto::etcdserverpb::{
    Compare, DeleteRangeResponse, PutResponse, RequestOp, ResponseHeader, ResponseOp, TxnRequest,
    TxnResponse,
};
use synod_store::{
    CompareOp, KeyCheck, KeyRange, KeyspaceId, Op, OpResponse, RangeRequest, Revision, Txn,
};

use super::{delete_range, put, range};
use crate::call::{CallContext, UnaryCall};
use crate::convert::{key_range, key_value, revision_number, signed, stored_bytes};
use crate::{Error, EtcdFrontOptions};

impl UnaryCall for TxnRequest {
    type Response = TxnResponse;

    fn check(&self, options: &EtcdFrontOptions) -> Result<(), Error> {
        if prost::Message::encoded_len(self) > options.request_bytes_max {
            return Err(Error::RequestTooLarge);
        }
        check(self, options.txn_ops_max)
    }

    fn access(&self) -> RequiredAccess {
        let mut keys = Vec::new();
        access(self, &mut keys);
        RequiredAccess::Keys(keys)
    }

    async fn serve(self, ctx: &CallContext) -> Result<TxnResponse, Error> {
        let keyspace = ctx.keyspace;
        let mut txn = to_store(&self, keyspace);
        // The response header needs the revision, so add a probe to each branch that would not
        // report it, unless that exceeds the store's operation limit.
        if nested_op_count(&self) < ctx.store.capabilities().max_ops {
            for branch in [&mut txn.then, &mut txn.otherwise] {
                if !branch.iter().any(reports_revision) {
                    branch.push(revision_probe(keyspace));
                }
            }
        }
        let result = ctx.txn(txn).await?;
        let revision = revision_of(&result).unwrap_or_else(|| ctx.status_cache.revision());
        let op_count = if result.succeeded { self.success.len() } else { self.failure.len() };
        let mut builder = TxnResponseBuilder::new(&result, revision);
        let mut response = builder.txn(&result);
        response.responses.truncate(op_count);
        response.header = Some(ctx.status_cache.header_at(revision));
        Ok(response)
    }
}

/// Returns an empty read, whose response carries the revision. A transaction without changes would
/// not report its revision otherwise.
pub(super) fn revision_probe(keyspace: KeyspaceId) -> Op {
    let empty = KeyRange::Span(synod_store::Bytes::default(), synod_store::Bytes::default());
    Op::Range(RangeRequest { count_only: true, ..RangeRequest::new(keyspace, empty) })
}

fn reports_revision(op: &Op) -> bool {
    matches!(op, Op::Put(_) | Op::Range(_))
}

/// Returns the revision that the transaction wrote, or else the revision that it read.
pub(super) fn revision_of(result: &synod_store::TxnResponse) -> Option<Revision> {
    let written = result.changed.first().map(|(_, revision)| *revision);
    written.or_else(|| {
        result.responses.iter().find_map(|response| match response {
            OpResponse::Range(range) => Some(range.revision),
            OpResponse::Append { .. }
            | OpResponse::Delete { .. }
            | OpResponse::Put { .. }
            | OpResponse::Txn(_) => None,
        })
    })
}

/// Validates a transaction. Each nesting level subtracts the length of its longest list from
/// `ops_left`.
fn check(txn: &TxnRequest, ops_left: usize) -> Result<(), Error> {
    let op_count = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let remaining = ops_left.checked_sub(op_count).ok_or(Error::TooManyOps)?;
    if txn.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(Error::EmptyKey);
    }
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestDeleteRange(delete)) => delete_range::check(delete)?,
            Some(Request::RequestPut(put)) => put::check(put)?,
            Some(Request::RequestRange(range)) => range::check(range)?,
            Some(Request::RequestTxn(txn)) => check(txn, remaining)?,
            None => return Err(Error::KeyNotFound),
        }
    }
    Ok(())
}

/// Returns the size that counts toward the operation limit: the longest list, plus the size of the
/// largest nested transaction.
fn nested_op_count(txn: &TxnRequest) -> usize {
    let op_count = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let nested = txn.success.iter().chain(&txn.failure).filter_map(|op| match &op.request {
        Some(Request::RequestTxn(txn)) => Some(nested_op_count(txn)),
        _ => None,
    });
    op_count + nested.max().unwrap_or(0)
}

fn access(txn: &TxnRequest, keys: &mut Vec<KeyAccess>) {
    let compared = txn.compare.iter();
    keys.extend(compared.map(|c| KeyAccess::Read(key_range(&c.key, &c.range_end))));
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestDeleteRange(delete)) => keys.extend(delete_range::access(delete)),
            Some(Request::RequestPut(put)) => keys.extend(put::access(put)),
            Some(Request::RequestRange(range)) => keys.push(range::access(range)),
            Some(Request::RequestTxn(txn)) => access(txn, keys),
            None => {}
        }
    }
}

fn to_store(txn: &TxnRequest, keyspace: KeyspaceId) -> Txn {
    let ops = |ops: &[RequestOp]| ops.iter().filter_map(|op| to_store_op(op, keyspace)).collect();
    Txn {
        compares: txn.compare.iter().filter_map(|c| to_store_compare(c, keyspace)).collect(),
        then: ops(&txn.success),
        otherwise: ops(&txn.failure),
    }
}

fn to_store_op(op: &RequestOp, keyspace: KeyspaceId) -> Option<Op> {
    Some(match op.request.as_ref()? {
        Request::RequestDeleteRange(delete) => Op::Delete(delete_range::to_store(delete, keyspace)),
        Request::RequestPut(put) => Op::Put(put::to_store(put, keyspace)),
        Request::RequestRange(range) => Op::Range(range::to_store(range, keyspace)),
        Request::RequestTxn(txn) => Op::Txn(to_store(txn, keyspace)),
    })
}

/// Converts a compare. Returns `None` if it is always true.
fn to_store_compare(compare: &Compare, keyspace: KeyspaceId) -> Option<synod_store::Compare> {
    let ordering = match CompareResult::try_from(compare.result).ok()? {
        CompareResult::Equal => CompareOp::Equal,
        CompareResult::Greater => CompareOp::Greater,
        CompareResult::Less => CompareOp::Less,
        CompareResult::NotEqual => CompareOp::NotEqual,
    };
    let check = match compare.target() {
        CompareTarget::Value => {
            let value = match &compare.target_union {
                Some(TargetUnion::Value(value)) => stored_bytes(value),
                _ => synod_store::Bytes::default(),
            };
            KeyCheck::Value(ordering, value)
        }
        CompareTarget::Lease => {
            // Lease ids are opaque, so the sign has no meaning.
            let lease = match compare.target_union {
                Some(TargetUnion::Lease(lease)) => lease.cast_unsigned(),
                _ => 0,
            };
            KeyCheck::Lease(ordering, lease)
        }
        target => {
            let expected = match (target, &compare.target_union) {
                (CompareTarget::Create, Some(TargetUnion::CreateRevision(expected)))
                | (CompareTarget::Mod, Some(TargetUnion::ModRevision(expected)))
                | (CompareTarget::Version, Some(TargetUnion::Version(expected))) => *expected,
                _ => 0,
            };
            let Ok(expected) = u64::try_from(expected) else {
                // Every revision and version is greater than a negative number, so the result is
                // constant. `version < 0` stands for a compare that is always false.
                return match ordering {
                    CompareOp::Greater | CompareOp::NotEqual => None,
                    CompareOp::Equal | CompareOp::Less => {
                        Some(compare_with(compare, keyspace, KeyCheck::Version(CompareOp::Less, 0)))
                    }
                };
            };
            match target {
                CompareTarget::Create => {
                    KeyCheck::CreateRevision(ordering, Revision::new(expected))
                }
                CompareTarget::Mod => KeyCheck::ModRevision(ordering, Revision::new(expected)),
                _ => KeyCheck::Version(ordering, expected),
            }
        }
    };
    Some(compare_with(compare, keyspace, check))
}

fn compare_with(compare: &Compare, keyspace: KeyspaceId, check: KeyCheck) -> synod_store::Compare {
    let range = key_range(&compare.key, &compare.range_end);
    synod_store::Compare { keyspace, range, check }
}

/// Converts a transaction's responses in execution order. Their headers carry the old revision
/// until the first change, and the new revision from then on.
struct TxnResponseBuilder {
    before: Revision,
    after: Revision,
    has_changed: bool,
}

impl TxnResponseBuilder {
    fn new(result: &synod_store::TxnResponse, revision: Revision) -> Self {
        let is_changed = !result.changed.is_empty();
        let before = if is_changed { revision.get() - 1 } else { revision.get() };
        Self { before: Revision::new(before), after: revision, has_changed: false }
    }

    fn txn(&mut self, result: &synod_store::TxnResponse) -> TxnResponse {
        let responses = result.responses.iter().map(|response| self.response(response)).collect();
        // Only the outermost transaction gets a filled header.
        let header = Some(ResponseHeader::default());
        TxnResponse { header, succeeded: result.succeeded, responses }
    }

    fn response(&mut self, result: &OpResponse) -> ResponseOp {
        let response = match result {
            // The etcd API never appends.
            OpResponse::Append { .. } => return ResponseOp::default(),
            OpResponse::Delete { deleted, prev } => {
                self.has_changed |= *deleted > 0;
                Response::ResponseDeleteRange(DeleteRangeResponse {
                    header: self.header(),
                    deleted: signed(*deleted as u64),
                    prev_kvs: prev.iter().map(|kv| key_value(kv)).collect(),
                })
            }
            OpResponse::Put { prev, .. } => {
                self.has_changed = true;
                let prev_kv = prev.as_ref().map(|kv| key_value(kv));
                Response::ResponsePut(PutResponse { header: self.header(), prev_kv })
            }
            OpResponse::Range(found) => {
                let header = self.header().unwrap_or_default();
                Response::ResponseRange(range::to_response(found, header))
            }
            OpResponse::Txn(result) => Response::ResponseTxn(self.txn(result)),
        };
        ResponseOp { response: Some(response) }
    }

    fn header(&self) -> Option<ResponseHeader> {
        let revision = if self.has_changed { self.after } else { self.before };
        Some(ResponseHeader { revision: revision_number(revision), ..ResponseHeader::default() })
    }
}
