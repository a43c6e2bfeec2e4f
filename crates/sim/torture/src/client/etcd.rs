//! An etcd API client that connects to one member at a time.

use std::time::Duration;

use synod_etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use synod_etcd_proto::etcdserverpb::request_op::Request;
use synod_etcd_proto::etcdserverpb::response_op::Response;
use synod_etcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest,
};
use synod_etcd_proto::mvccpb::KeyValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::client::{decode_serial, encode_value};
use crate::history::{KeyVersion, KvCall, KvOutcome};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct EtcdLoadClient {
    members: Vec<String>,
    current: usize,
    channel: Channel,
}

impl EtcdLoadClient {
    /// Creates a client that starts with the member at `index`.
    pub(crate) fn new(members: &[String], index: usize) -> Self {
        let index = index % members.len();
        Self { channel: connect(&members[index]), members: members.to_vec(), current: index }
    }

    /// Switches to the next member, on a new connection.
    pub(crate) fn switch_member(&mut self) {
        self.current = (self.current + 1) % self.members.len();
        self.channel = connect(&self.members[self.current]);
    }

    pub(crate) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    pub(crate) async fn call(&mut self, call: &KvCall) -> KvOutcome {
        self.try_call(call).await.unwrap_or_else(|status| error_outcome(&status))
    }

    async fn try_call(&mut self, call: &KvCall) -> Result<KvOutcome, Status> {
        let mut kv = KvClient::new(self.channel.clone());
        match call {
            KvCall::Get { key, may_be_stale } => {
                let get = RangeRequest { serializable: *may_be_stale, ..get(key) };
                let response = kv.range(get).await?.into_inner();
                let revision = revision(response.header.as_ref());
                Ok(KvOutcome::Read {
                    revision,
                    found: response.kvs.iter().map(key_version).collect(),
                })
            }
            KvCall::GetAll { prefix } => {
                let end = format!("{prefix}~").into();
                let response = kv.range(RangeRequest { range_end: end, ..get(prefix) }).await?;
                let response = response.into_inner();
                let revision = revision(response.header.as_ref());
                Ok(KvOutcome::Read {
                    revision,
                    found: response.kvs.iter().map(key_version).collect(),
                })
            }
            KvCall::Delete { key } => {
                let delete = DeleteRangeRequest { key: key.clone().into(), ..Default::default() };
                let response = kv.delete_range(delete).await?.into_inner();
                Ok(write_outcome(response.header.as_ref(), response.deleted > 0, Vec::new()))
            }
            KvCall::Put { keys, serial, len } if keys.len() == 1 => {
                let response =
                    kv.put(put(&keys[0], encode_value(*serial, *len))).await?.into_inner();
                Ok(write_outcome(response.header.as_ref(), true, Vec::new()))
            }
            KvCall::Put { keys, serial, len } => {
                let puts = keys
                    .iter()
                    .map(|key| Request::RequestPut(put(key, encode_value(*serial, *len))));
                txn(&mut kv, None, puts.collect(), None).await
            }
            KvCall::Swap { key, expected, serial } => {
                let expected_revision = TargetUnion::ModRevision(signed(*expected));
                let compare = compare(key, CompareTarget::Mod, expected_revision);
                let put = Request::RequestPut(put(key, encode_value(*serial, 0)));
                txn(&mut kv, Some(compare), vec![put], Some(get(key))).await
            }
            KvCall::Guarded { lock, token, key, serial } => {
                let expected_token = TargetUnion::CreateRevision(signed(*token));
                let compare = compare(lock, CompareTarget::Create, expected_token);
                let put = Request::RequestPut(put(key, encode_value(*serial, 0)));
                txn(&mut kv, Some(compare), vec![put], None).await
            }
        }
    }
}

/// Returns a channel that connects lazily.
pub(crate) fn connect(member: &str) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{member}")).expect("valid member address");
    endpoint.connect_timeout(CONNECT_TIMEOUT).tcp_nodelay(true).connect_lazy()
}

async fn txn(
    kv: &mut KvClient<Channel>,
    compare: Option<Compare>,
    then: Vec<Request>,
    otherwise: Option<RangeRequest>,
) -> Result<KvOutcome, Status> {
    let ops = |requests: Vec<Request>| {
        requests.into_iter().map(|request| RequestOp { request: Some(request) }).collect()
    };
    let request = TxnRequest {
        compare: compare.into_iter().collect(),
        success: ops(then),
        failure: ops(otherwise.into_iter().map(Request::RequestRange).collect()),
    };
    let response = kv.txn(request).await?.into_inner();
    let found = response.responses.iter().find_map(|response| match &response.response {
        Some(Response::ResponseRange(range)) => Some(range.kvs.iter().map(key_version).collect()),
        _ => None,
    });
    Ok(write_outcome(response.header.as_ref(), response.succeeded, found.unwrap_or_default()))
}

fn compare(key: &str, target: CompareTarget, value: TargetUnion) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: key.to_owned().into(),
        target_union: Some(value),
        ..Compare::default()
    }
}

fn get(key: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() }
}

fn put(key: &str, value: String) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.into(), ..PutRequest::default() }
}

fn write_outcome(
    header: Option<&ResponseHeader>,
    is_applied: bool,
    found: Vec<KeyVersion>,
) -> KvOutcome {
    KvOutcome::Written { revision: Some(revision(header)), is_applied, found }
}

pub(crate) fn revision(header: Option<&ResponseHeader>) -> u64 {
    header.map_or(0, |header| header.revision.unsigned_abs())
}

fn signed(number: u64) -> i64 {
    number.cast_signed()
}

/// Converts an etcd key-value. Version zero marks a deletion.
pub(crate) fn key_version(kv: &KeyValue) -> KeyVersion {
    KeyVersion {
        key: String::from_utf8_lossy(&kv.key).into_owned(),
        serial: (kv.version > 0).then(|| decode_serial(&kv.value)),
        created: kv.create_revision.unsigned_abs(),
        modified: kv.mod_revision.unsigned_abs(),
        version: kv.version.unsigned_abs(),
    }
}

/// Classifies an error: etcd's rejections are definite, while a broken connection leaves the
/// outcome unknown.
fn error_outcome(status: &Status) -> KvOutcome {
    let message = format!("{:?}: {}", status.code(), status.message());
    match status.code() {
        Code::FailedPrecondition
        | Code::InvalidArgument
        | Code::NotFound
        | Code::OutOfRange
        | Code::PermissionDenied
        | Code::ResourceExhausted => KvOutcome::Refused(message),
        Code::Unavailable if status.message() == "etcdserver: no leader" => {
            KvOutcome::Refused(message)
        }
        _ => KvOutcome::Unknown(message),
    }
}
