//! The endpoints of policies.

use serde::Deserialize;
use serde_json::{Value, json};
use synod_consul_acl::{AclChange, AclState, Policy, Stored, random_id};

use super::{check_same_id, check_scope, check_tenancy, record_json};
use crate::error::ConsulError;
use crate::request::ConsulRequest;
use crate::state::ConsulState;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct PolicyBody {
    id: String,
    name: String,
    description: String,
    rules: String,
    datacenters: Vec<String>,
    namespace: String,
    partition: String,
}

/// Updates a policy, or creates one if `id` is empty.
pub(super) async fn put(
    state: &ConsulState,
    request: &ConsulRequest,
    id: &str,
) -> Result<Value, ConsulError> {
    let body: PolicyBody = request.json()?;
    check_same_id(id, &body.id)?;
    check_scope(state, &body.datacenters)?;
    check_tenancy(&body.namespace, &body.partition)?;
    let PolicyBody { name, description, rules, datacenters, .. } = body;
    let policy = Policy { name, description, rules, datacenters };
    if id.is_empty() {
        let id = random_id()?;
        return read(&*state.acl.commit(AclChange::CreatePolicy(&id, &policy)).await?, &id);
    }
    read(&*state.acl.commit(AclChange::UpdatePolicy(id, &policy)).await?, id)
}

/// `path` is an ID, or `name/` and a name.
pub(super) fn read(acl: &AclState, path: &str) -> Result<Value, ConsulError> {
    let policy = path
        .strip_prefix("name/")
        .map_or_else(|| acl.policy(path), |name| acl.policy_by_name(name));
    let policy = policy
        .ok_or_else(|| ConsulError::not_found("Requested policy does not exist: ACL not found"))?;
    let mut json = summary(policy);
    json["Rules"] = policy.value.rules.as_str().into();
    Ok(json)
}

pub(super) fn summary(policy: &Stored<Policy>) -> Value {
    let Policy { name, description, datacenters, .. } = &policy.value;
    let json = json!({ "ID": policy.id, "Name": name, "Description": description, "Datacenters": datacenters });
    record_json(json, policy, &policy.value)
}
