//! Admits nodes to a cluster: join tokens, the nodes' CA, and the root keys that servers share.

mod admit;
mod authority;
mod error;
mod message;
mod pods;
mod records;
mod root_keys;
mod token;

pub use admit::NodeAdmission;
pub use authority::{load_ca, load_or_create_ca};
pub use error::AdmissionError;
pub use message::{JOIN_PATH, NodeJoinRequest, NodeJoinResponse, ServerGrant};
pub use records::{check_no_data, check_node, list_nodes, peer_url, server_addresses};
pub use root_keys::{ROOT_KEYS_PATH, root_key_replicator};
pub use token::NodeToken;
