//! `/v1/agent`: the services and checks on the node of the agent that received the request.

mod check_body;
mod read;
mod rights;
mod service_body;
mod write;

use http::Method;
use serde_json::{Value, json};
use synod_catalog::CheckStatus;
use synod_checks::AgentInfo;
use synod_consul_policy::{Access, Resource};

use crate::error::ConsulError;
use crate::filter::ResultFilter;
use crate::request::ConsulRequest;
use crate::response::ConsulResponse;
use crate::state::ConsulState;
use crate::wire::is_zero;

/// The version that Synod is tested against. Clients parse it to select features.
const CONSUL_VERSION: &str = "1.7.3";
/// The `Type` of the checks that maintenance mode adds.
const MAINTENANCE: &str = "maintenance";

type AgentResult<T = ConsulResponse> = Result<T, ConsulError>;

pub(crate) async fn handle(state: &ConsulState, request: &ConsulRequest) -> AgentResult {
    let (resource, rest) = request.route();
    let (action, id) = rest.split_once('/').unwrap_or((rest, ""));
    match (resource, action) {
        ("service", "register" | "deregister" | "maintenance")
        | ("check", _)
        | ("maintenance", "") => {
            request.require_method(&Method::PUT)?;
            let writer = write::AgentWriter { state, request, node: &request.agent.node };
            match (resource, action, id) {
                ("service", "register", "") => writer.register_service().await,
                ("check", "register", "") => writer.register_check().await,
                ("maintenance", ..) => writer.set_maintenance("").await,
                (_, _, "") => Err(ConsulError::bad_request(format!("Missing {resource} ID"))),
                ("service", "deregister", _) => writer.deregister_service(id).await,
                ("service", "maintenance", _) => writer.set_maintenance(id).await,
                (_, "deregister", _) => writer.deregister_check(id).await,
                (_, "pass", _) => writer.update_ttl(id, Some(CheckStatus::Passing)).await,
                (_, "warn", _) => writer.update_ttl(id, Some(CheckStatus::Warning)).await,
                (_, "fail", _) => writer.update_ttl(id, Some(CheckStatus::Critical)).await,
                (_, "update", _) => writer.update_ttl(id, None).await,
                _ => Err(request.unknown_endpoint()),
            }?;
            Ok(ConsulResponse::empty())
        }
        ("self" | "members" | "services" | "checks", "")
        | ("service", _)
        | ("health", "service") => {
            request.require_method(&Method::GET)?;
            // A server's view has the writes of its own agent, so it responds without a quorum, as
            // Consul does. A worker's requests may each reach another server.
            if request.agent.is_server || request.is_stale() || resource == "self" {
                state.catalog.loaded().await?;
            } else {
                state.catalog.sync().await?;
            }
            match resource {
                "self" => describe(state, request),
                "members" => members(state, request).await,
                "services" => read::services(state, request),
                "checks" => read::checks(state, request),
                "service" => read::service(state, request, rest).await,
                _ => read::health(state, request, id),
            }
        }
        _ => Err(request.unknown_endpoint()),
    }
}

fn describe(state: &ConsulState, request: &ConsulRequest) -> AgentResult {
    let agent = &request.agent;
    request.authorizer.require(Resource::Agent, Access::Read, &agent.node)?;
    let revision = concat!("synod-", env!("CARGO_PKG_VERSION"));
    Ok(ConsulResponse::json(&json!({
        "Config": {
            "Datacenter": state.datacenter,
            "PrimaryDatacenter": state.datacenter,
            "NodeName": agent.node,
            "NodeID": agent.node_id(),
            "Revision": revision,
            "Server": agent.is_server,
            "Version": CONSUL_VERSION,
        },
        "DebugConfig": {"ACLsEnabled": state.acl.is_enabled(), "Datacenter": state.datacenter},
        "Member": member(state, request, agent),
        "Meta": {},
        "Stats": {
            "build": {"revision": revision, "version": CONSUL_VERSION},
            "consul": {"server": agent.is_server.to_string()},
        },
    })))
}

async fn members(state: &ConsulState, request: &ConsulRequest) -> AgentResult {
    if request.flag("wan")? {
        return Err(ConsulError::unsupported("WAN federation"));
    }
    let mut agents = state.checks.agents().await?;
    agents.retain(|agent| request.authorizer.allows(Resource::Node, Access::Read, &agent.node));
    let members = agents.iter().map(|agent| member(state, request, agent));
    Ok(ConsulResponse::json(&ResultFilter::new(request)?.apply(members)?))
}

/// There is no gossip, so the port is 0 and the status is always 1 (alive).
fn member(state: &ConsulState, request: &ConsulRequest, agent: &AgentInfo) -> Value {
    let node = agent.catalog_node();
    json!({
        "Name": node.name,
        "Addr": request.caller.node_address(&state.catalog.view(), &node).unwrap_or_default(),
        "Port": 0,
        "Status": 1,
        "Tags": {
            "build": CONSUL_VERSION,
            "dc": state.datacenter,
            "id": node.id,
            "role": if agent.is_server { "consul" } else { "node" },
            "vsn": "2",
        },
    })
}

/// Returns the first of `texts` that is not empty.
fn first_set<const N: usize>(texts: [&str; N]) -> String {
    texts.into_iter().find(|text| !text.is_empty()).unwrap_or_default().into()
}

/// Refuses a feature unless its fields have only zero values, which clients send by default.
fn refuse(feature: &str, fields: &[&Value]) -> AgentResult<()> {
    if fields.iter().copied().all(is_zero) {
        Ok(())
    } else {
        Err(ConsulError::unsupported(feature))
    }
}
