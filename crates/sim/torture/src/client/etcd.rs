//! A client of the etcd API, at one member at a time.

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

use crate::client::{serial, value};
use crate::history::{Call, Outcome, Version};

/// How long a connection may take to stand.
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// Its members' addresses, and the connection to one of them.
pub(crate) struct Client {
    members: Vec<String>,
    at: usize,
    channel: Channel,
}

impl Client {
    /// A client that asks the member `at` first.
    pub(crate) fn new(members: &[String], at: usize) -> Self {
        let at = at % members.len();
        Self { channel: connect(&members[at]), members: members.to_vec(), at }
    }

    /// Asks another member from now on, over a new connection.
    pub(crate) fn turn_to_next(&mut self) {
        self.at = (self.at + 1) % self.members.len();
        self.channel = connect(&self.members[self.at]);
    }

    pub(crate) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    pub(crate) async fn call(&mut self, call: &Call) -> Outcome {
        self.ask(call).await.unwrap_or_else(|status| outcome(&status))
    }

    async fn ask(&mut self, call: &Call) -> Result<Outcome, Status> {
        let mut kv = KvClient::new(self.channel.clone());
        match call {
            Call::Get { key, may_be_stale } => {
                let get = RangeRequest { serializable: *may_be_stale, ..get(key) };
                let answer = kv.range(get).await?.into_inner();
                let revision = revision(answer.header.as_ref());
                Ok(Outcome::Seen { revision, found: answer.kvs.iter().map(version).collect() })
            }
            Call::GetAll { prefix } => {
                let end = format!("{prefix}~").into();
                let answer = kv.range(RangeRequest { range_end: end, ..get(prefix) }).await?;
                let answer = answer.into_inner();
                let revision = revision(answer.header.as_ref());
                Ok(Outcome::Seen { revision, found: answer.kvs.iter().map(version).collect() })
            }
            Call::Delete { key } => {
                let delete = DeleteRangeRequest { key: key.clone().into(), ..Default::default() };
                let answer = kv.delete_range(delete).await?.into_inner();
                Ok(written(answer.header.as_ref(), answer.deleted > 0, Vec::new()))
            }
            Call::Put { keys, serial, len } if keys.len() == 1 => {
                let answer = kv.put(put(&keys[0], value(*serial, *len))).await?.into_inner();
                Ok(written(answer.header.as_ref(), true, Vec::new()))
            }
            Call::Put { keys, serial, len } => {
                let puts =
                    keys.iter().map(|key| Request::RequestPut(put(key, value(*serial, *len))));
                txn(&mut kv, None, puts.collect(), None).await
            }
            Call::Swap { key, expected, serial } => {
                let is_same = TargetUnion::ModRevision(signed(*expected));
                let compare = compare(key, CompareTarget::Mod, is_same);
                let put = Request::RequestPut(put(key, value(*serial, 0)));
                txn(&mut kv, Some(compare), vec![put], Some(get(key))).await
            }
            Call::Guarded { lock, token, key, serial } => {
                let is_held = TargetUnion::CreateRevision(signed(*token));
                let compare = compare(lock, CompareTarget::Create, is_held);
                let put = Request::RequestPut(put(key, value(*serial, 0)));
                txn(&mut kv, Some(compare), vec![put], None).await
            }
        }
    }
}

/// A connection that is made when it is needed.
pub(crate) fn connect(member: &str) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{member}")).expect("it is an address");
    endpoint.connect_timeout(CONNECT_MAX).tcp_nodelay(true).connect_lazy()
}

async fn txn(
    kv: &mut KvClient<Channel>,
    compare: Option<Compare>,
    then: Vec<Request>,
    otherwise: Option<RangeRequest>,
) -> Result<Outcome, Status> {
    let ops = |requests: Vec<Request>| {
        requests.into_iter().map(|request| RequestOp { request: Some(request) }).collect()
    };
    let request = TxnRequest {
        compare: compare.into_iter().collect(),
        success: ops(then),
        failure: ops(otherwise.into_iter().map(Request::RequestRange).collect()),
    };
    let answer = kv.txn(request).await?.into_inner();
    let found = answer.responses.iter().find_map(|response| match &response.response {
        Some(Response::ResponseRange(range)) => Some(range.kvs.iter().map(version).collect()),
        _ => None,
    });
    Ok(written(answer.header.as_ref(), answer.succeeded, found.unwrap_or_default()))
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

fn written(header: Option<&ResponseHeader>, is_done: bool, found: Vec<Version>) -> Outcome {
    Outcome::Written { revision: Some(revision(header)), is_done, found }
}

pub(crate) fn revision(header: Option<&ResponseHeader>) -> u64 {
    header.map_or(0, |header| header.revision.unsigned_abs())
}

fn signed(number: u64) -> i64 {
    number.cast_signed()
}

/// A version as the wire has it; one of version zero says that the key is gone.
pub(crate) fn version(kv: &KeyValue) -> Version {
    Version {
        key: String::from_utf8_lossy(&kv.key).into_owned(),
        serial: (kv.version > 0).then(|| serial(&kv.value)),
        created: kv.create_revision.unsigned_abs(),
        modified: kv.mod_revision.unsigned_abs(),
        version: kv.version.unsigned_abs(),
    }
}

/// What a failure says of the request: etcd's refusals are certain, a broken connection is not.
fn outcome(status: &Status) -> Outcome {
    let told = format!("{:?}: {}", status.code(), status.message());
    match status.code() {
        Code::FailedPrecondition
        | Code::InvalidArgument
        | Code::NotFound
        | Code::OutOfRange
        | Code::PermissionDenied
        | Code::ResourceExhausted => Outcome::Refused(told),
        Code::Unavailable if status.message() == "etcdserver: no leader" => Outcome::Refused(told),
        _ => Outcome::Unknown(told),
    }
}
