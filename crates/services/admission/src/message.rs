//! The messages of a join. They hold secrets, so they do not implement `Debug`.

use serde::{Deserialize, Serialize};
use synod_nodes::{NodeAddress, NodeRecord};

pub const JOIN_PATH: &str = "/v1/join";

#[derive(Serialize, Deserialize)]
pub struct NodeJoinRequest {
    pub token: String,
    pub name: String,
    pub address: NodeAddress,
    /// Whether the machine takes over the data slots of a removed node with its name.
    #[serde(default)]
    pub adopt_data: bool,
    /// The certificate request of the daemon.
    pub node_request: String,
    /// The certificate request of the data plane.
    pub tunnel_request: String,
}

#[derive(Serialize, Deserialize)]
pub struct NodeJoinResponse {
    pub node: NodeRecord,
    pub node_chain: String,
    pub tunnel_chain: String,
    /// The API addresses of the servers.
    pub servers: Vec<String>,
    pub server: Option<ServerGrant>,
}

/// The secrets that only a server receives.
#[derive(Serialize, Deserialize)]
pub struct ServerGrant {
    /// The text of `root.key`.
    pub root_keys: String,
    /// The members' CA with its key, so that every server can admit others.
    pub member_authority: String,
    /// The token with which the server's member joins the store.
    pub member_token: String,
    /// The peer URLs of the voting members.
    pub peer_urls: Vec<String>,
}
