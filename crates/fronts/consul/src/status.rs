//! `/v1/status`: the leader and the voters. As in Consul, these need no permission and no quorum.

use http::Method;
use synod_store::{Consistency, MemberInfo};

use crate::error::ConsulError;
use crate::request::ConsulRequest;
use crate::response::ConsulResponse;
use crate::state::ConsulState;

/// Stands for a single member without a peer port. Clients take an empty address for "no leader".
const SINGLE_MEMBER_ADDRESS: &str = "127.0.0.1:8300";

pub(crate) async fn handle(
    state: &ConsulState,
    request: &ConsulRequest,
) -> Result<ConsulResponse, ConsulError> {
    if !matches!(request.path(), "leader" | "peers") {
        return Err(request.unknown_endpoint());
    }
    request.require_method(&Method::GET)?;
    let members = state.cluster.members(Consistency::Serializable).await?;
    if request.path() == "peers" {
        let voters = members.iter().filter(|member| !member.is_learner);
        return Ok(ConsulResponse::json(&voters.map(peer_address).collect::<Vec<_>>()));
    }
    let leader = state.cluster.status().await?.leader;
    let leader = members.iter().find(|member| Some(member.id) == leader);
    Ok(ConsulResponse::json(leader.map_or("", peer_address)))
}

fn peer_address(member: &MemberInfo) -> &str {
    let address = member.peer_urls.first().and_then(|url| url.rsplit("://").next());
    address.unwrap_or(SINGLE_MEMBER_ADDRESS).trim_end_matches('/')
}
