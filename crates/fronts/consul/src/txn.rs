//! `/v1/txn`: applies several operations on keys atomically.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{Method, StatusCode};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use synod_consul_kv::{KvAction, KvFailure, KvOp, KvValue};
use synod_consul_policy::{Access, Resource};

use crate::error::ConsulError;
use crate::kv::{KvEntryJson, authorize, mark_filtered};
use crate::request::ConsulRequest;
use crate::response::ConsulResponse;
use crate::state::ConsulState;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TxnOpBody {
    #[serde(rename = "KV")]
    kv: Option<KvOpBody>,
    node: Option<IgnoredAny>,
    service: Option<IgnoredAny>,
    check: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct KvOpBody {
    verb: String,
    key: String,
    value: String,
    flags: u64,
    index: u64,
    session: String,
    namespace: String,
    partition: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TxnJson<'a> {
    results: Option<Vec<TxnResultJson<'a>>>,
    errors: Option<Vec<TxnErrorJson>>,
}

#[derive(Serialize)]
struct TxnResultJson<'a> {
    #[serde(rename = "KV")]
    kv: KvEntryJson<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TxnErrorJson {
    op_index: usize,
    what: String,
}

pub(crate) async fn handle(
    state: &ConsulState,
    request: &ConsulRequest,
) -> Result<ConsulResponse, ConsulError> {
    if !request.path().is_empty() {
        return Err(request.unknown_endpoint());
    }
    request.require_method(&Method::PUT)?;
    let bodies = request.json::<Vec<TxnOpBody>>()?.into_iter().enumerate();
    let ops: Vec<_> =
        bodies.map(|(position, body)| parse_op(position, body)).collect::<Result<_, _>>()?;
    let authorizer = &request.authorizer;
    let denial =
        |op| authorize(authorizer, op).err().map(|error| KvFailure::Invalid(error.to_string()));
    let denied: Vec<_> =
        ops.iter().enumerate().filter_map(|(position, op)| Some((position, denial(op)?))).collect();
    let outcome = if denied.is_empty() {
        state.kv.txn(&ops, request.consistency).await?
    } else {
        Err(denied)
    };
    let response = match outcome {
        Ok(mut entries) => {
            let total = entries.len();
            entries.retain(|entry| authorizer.allows(Resource::Key, Access::Read, &entry.key));
            let results = entries.iter().map(|entry| TxnResultJson { kv: KvEntryJson::new(entry) });
            let response =
                ConsulResponse::json(&TxnJson { results: Some(results.collect()), errors: None });
            mark_filtered(request, response, entries.len() < total)
        }
        Err(failures) => {
            let errors = failures
                .into_iter()
                .map(|(op_index, failure)| TxnErrorJson { op_index, what: failure.to_string() });
            ConsulResponse::json(&TxnJson { results: None, errors: Some(errors.collect()) })
                .with_status(StatusCode::CONFLICT)
        }
    };
    // A read has the usual headers. It cannot block, so its index is constant.
    Ok(if ops.iter().any(|op| op.action.is_write()) { response } else { response.with_index(1) })
}

fn parse_op(position: usize, body: TxnOpBody) -> Result<KvOp, ConsulError> {
    let invalid = |problem: &str| {
        ConsulError::bad_request(format!("Invalid operation {position}: {problem}"))
    };
    if body.node.or(body.service).or(body.check).is_some() {
        return Err(ConsulError::unsupported("Node, Service and Check operations in transactions"));
    }
    let op = body.kv.ok_or_else(|| invalid("the field KV is missing"))?;
    if [&op.namespace, &op.partition].iter().any(|scope| !matches!(scope.as_str(), "" | "default"))
    {
        return Err(ConsulError::unsupported("namespaces or partitions"));
    }
    // Go's decoder ignores the line breaks that the `base64` command writes.
    let value = STANDARD
        .decode(op.value.replace(['\r', '\n'], ""))
        .map_err(|error| invalid(&format!("Value must be base64: {error}")))?;
    let value = KvValue { value: value.into(), flags: op.flags };
    let action = match op.verb.as_str() {
        "set" => KvAction::Set(value),
        "cas" => KvAction::Cas(value, op.index),
        "lock" => KvAction::Lock(value, op.session),
        "unlock" => KvAction::Unlock(value, op.session),
        "delete" => KvAction::Delete,
        "delete-cas" => KvAction::DeleteCas(op.index),
        "delete-tree" => KvAction::DeleteTree,
        "get" => KvAction::Get,
        "get-or-empty" => KvAction::GetOrEmpty,
        "get-tree" => KvAction::GetTree,
        "check-index" => KvAction::CheckIndex(op.index),
        "check-session" => KvAction::CheckSession(op.session),
        "check-not-exists" => KvAction::CheckNotExists,
        verb => return Err(invalid(&format!("unknown KV verb {verb:?}"))),
    };
    Ok(KvOp { key: op.key, action })
}
