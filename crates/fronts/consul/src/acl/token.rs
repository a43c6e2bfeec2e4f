//! The endpoints of tokens.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use synod_catalog::CallerLocation;
use synod_consul_acl::{
    ANONYMOUS_TOKEN, AclChange, AclError, AclState, NewToken, Stored, Token, TokenSettings,
};
use synod_store::Consistency;

use super::{check_same_id, check_scope, check_tenancy, record_json};
use crate::duration::GoDuration;
use crate::error::ConsulError;
use crate::request::ConsulRequest;
use crate::response::ConsulResponse;
use crate::state::ConsulState;

/// Replaces a secret in responses. Clients send it back in updates.
const HIDDEN: &str = "<hidden>";
const MIN_LIFETIME: Duration = Duration::from_secs(60);
const MAX_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TokenBody {
    accessor_id: String,
    secret_id: String,
    bootstrap_secret: String,
    description: String,
    policies: Vec<PolicyLink>,
    service_identities: Vec<ServiceIdentity>,
    node_identities: Vec<NodeIdentity>,
    local: bool,
    expiration_time: Option<String>,
    expiration_ttl: GoDuration,
    roles: Vec<Value>,
    templated_policies: Vec<Value>,
    rules: String,
    namespace: String,
    partition: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct PolicyLink {
    id: String,
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ServiceIdentity {
    service_name: String,
    datacenters: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodeIdentity {
    node_name: String,
    datacenter: String,
}

impl TokenBody {
    fn parse(request: &ConsulRequest) -> Result<Self, ConsulError> {
        let body = if request.body.is_empty() { Self::default() } else { request.json()? };
        if !(body.roles.is_empty() && body.templated_policies.is_empty() && body.rules.is_empty()) {
            return Err(ConsulError::unsupported(
                "Roles, TemplatedPolicies or Rules in a token (link policies instead)",
            ));
        }
        check_tenancy(&body.namespace, &body.partition)?;
        Ok(body)
    }

    fn settings(&self, state: &ConsulState, acl: &AclState) -> Result<TokenSettings, ConsulError> {
        let mut settings = TokenSettings {
            description: self.description.clone(),
            local: self.local,
            ..TokenSettings::default()
        };
        for PolicyLink { id, name } in &self.policies {
            let (policy, link) =
                if id.is_empty() { (acl.policy_by_name(name), name) } else { (acl.policy(id), id) };
            let policy = policy
                .ok_or_else(|| ConsulError::bad_request(format!("No such ACL policy: {link:?}")))?;
            if !settings.policies.contains(&policy.id) {
                settings.policies.push(policy.id.clone());
            }
        }
        for identity in &self.service_identities {
            check_scope(state, &identity.datacenters)?;
            settings.service_identities.push(identity.service_name.clone());
        }
        for identity in &self.node_identities {
            check_scope(state, std::slice::from_ref(&identity.datacenter))?;
            settings.node_identities.push(identity.node_name.clone());
        }
        Ok(settings)
    }

    fn expires(&self, now: SystemTime) -> Result<Option<SystemTime>, ConsulError> {
        match (&self.expiration_time, self.expiration_ttl.0) {
            (None, Duration::ZERO) => Ok(None),
            (None, ttl) => Ok(Some(now + ttl)),
            (Some(time), Duration::ZERO) => {
                match time.parse::<Timestamp>().and_then(SystemTime::try_from) {
                    Ok(time) => Ok(Some(time)),
                    Err(error) => {
                        Err(ConsulError::bad_request(format!("Invalid ExpirationTime: {error}")))
                    }
                }
            }
            _ => Err(ConsulError::bad_request("Set either ExpirationTime or ExpirationTTL")),
        }
    }
}

pub(super) async fn bootstrap(
    state: &ConsulState,
    request: &ConsulRequest,
) -> Result<ConsulResponse, ConsulError> {
    // Otherwise the first client to reach a new cluster would control it.
    if !request.agent.is_server || request.caller.location != CallerLocation::SameMachine {
        return Err(ConsulError::forbidden(
            "Permission denied: bootstrap ACLs from a server's own machine, or use --consul-management-token-file",
        ));
    }
    let new = NewToken::new("", &TokenBody::parse(request)?.bootstrap_secret, None)?;
    let mut json = commit(state, AclChange::Bootstrap(&new), &new.accessor, &new.secret).await?;
    json["ID"] = new.secret.into();
    Ok(ConsulResponse::json(&json))
}

/// Creates, clones or updates a token.
pub(super) async fn put(
    state: &ConsulState,
    request: &ConsulRequest,
    path: &str,
) -> Result<Value, ConsulError> {
    let body = TokenBody::parse(request)?;
    let acl = state.acl.read(Consistency::Linearizable).await?;
    let now = SystemTime::now();
    let (mut settings, mut expires) = (body.settings(state, &acl)?, body.expires(now)?);
    if let Some(accessor) = path.strip_suffix("/clone") {
        let original = &acl.token(accessor, now).ok_or(AclError::NotFound)?.value;
        (settings, expires) = (original.settings.clone(), original.expires);
        if !body.description.is_empty() {
            settings.description = body.description;
        }
    } else if !path.is_empty() {
        if request.body.is_empty() {
            return Err(ConsulError::bad_request("An update needs the whole token in its body"));
        }
        check_same_id(path, &body.accessor_id)?;
        if expires.is_some()
            && expires != acl.token(path, now).ok_or(AclError::NotFound)?.value.expires
        {
            return Err(ConsulError::bad_request(
                "A token's expiration cannot change; create a new token",
            ));
        }
        let secret = Some(body.secret_id.as_str()).filter(|secret| !["", HIDDEN].contains(secret));
        let change = AclChange::UpdateToken { accessor: path, secret, settings: &settings };
        return commit(state, change, path, secret.unwrap_or(HIDDEN)).await;
    }
    drop(acl);
    if expires.is_some_and(|expires| !(now + MIN_LIFETIME..=now + MAX_LIFETIME).contains(&expires))
    {
        return Err(ConsulError::bad_request(
            "A token's expiration must be between 1 minute and 24 hours from now",
        ));
    }
    let new = NewToken::new(&body.accessor_id, &body.secret_id, expires)?;
    commit(state, AclChange::CreateToken(&new, &settings), &new.accessor, &new.secret).await
}

async fn commit(
    state: &ConsulState,
    change: AclChange<'_>,
    accessor: &str,
    secret: &str,
) -> Result<Value, ConsulError> {
    let acl = state.acl.commit(change).await?;
    Ok(to_json(
        state,
        &acl,
        acl.token(accessor, SystemTime::now()).ok_or(AclError::NotFound)?,
        secret,
    ))
}

pub(super) fn read(
    state: &ConsulState,
    request: &ConsulRequest,
    acl: &AclState,
    accessor: &str,
) -> Result<Value, AclError> {
    let own_secret = request.token.as_deref().unwrap_or_default();
    let (token, secret) = match accessor {
        "self" => (state.acl.token_by_secret(acl, own_secret), own_secret),
        _ => (acl.token(accessor, SystemTime::now()), HIDDEN),
    };
    Ok(to_json(state, acl, token.ok_or(AclError::NotFound)?, secret))
}

pub(super) fn list(state: &ConsulState, request: &ConsulRequest, acl: &AclState) -> Value {
    let selects = |param, values: &[String]| {
        request.param(param).is_none_or(|wanted| values.iter().any(|value| value == wanted))
    };
    acl.tokens(SystemTime::now())
        .filter(|token| selects("policy", &token.value.settings.policies))
        .filter(|token| selects("servicename", &token.value.settings.service_identities))
        .map(|token| to_json(state, acl, token, HIDDEN))
        .collect()
}

fn to_json(state: &ConsulState, acl: &AclState, token: &Stored<Token>, secret: &str) -> Value {
    let Token { created, expires, settings, .. } = &token.value;
    let time = |time: SystemTime| Timestamp::try_from(time).unwrap_or_default().to_string();
    let policies = settings
        .policies
        .iter()
        .filter_map(|id| Some(json!({ "ID": id, "Name": acl.policy(id)?.value.name })));
    let services = settings.service_identities.iter().map(|name| json!({ "ServiceName": name }));
    let nodes = settings
        .node_identities
        .iter()
        .map(|name| json!({ "NodeName": name, "Datacenter": state.datacenter }));
    let json = json!({
        "AccessorID": token.id,
        "SecretID": if token.id == ANONYMOUS_TOKEN { "anonymous" } else { secret },
        "Description": settings.description,
        "Policies": Value::from_iter(policies),
        "ServiceIdentities": Value::from_iter(services),
        "NodeIdentities": Value::from_iter(nodes),
        "Local": settings.local,
        "CreateTime": time(*created),
        "ExpirationTime": expires.map(time),
    });
    record_json(json, token, settings)
}
