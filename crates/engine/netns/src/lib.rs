//! The network of a container: its namespace, names and relay.
//!
//! A namespace has only a loopback interface. Its shim runs a [`Network`], which serves DNS and
//! relays outgoing TCP as the app's [`NetworkTable`] directs. Callers enter the namespace with
//! [`connect`]. `docs/apps/container-network.md` gives the reasons for this design.

mod address;
mod decision;
mod dial;
mod dns;
mod mesh;
mod namespace;
mod netlink;
mod network;
mod relay;
mod spec;
mod splice;
mod syn_queue;
mod table;
mod uplink;

pub use address::{HOST_ADDRESS, INSTANCE_ADDRESSES, SERVICE_ADDRESSES, is_virtual, remove_socket};
pub use dial::{BROKER_VERB, connect, connect_as, set_data_dir, socket_for_broker};
pub use dns::resolv_conf;
pub use mesh::{
    MeshDestination, MeshRequest, MeshResponse, ShimConnection, bind_mesh_socket, load_mesh_key,
};
pub use namespace::{check_support, find_iptables};
pub use network::Network;
pub use spec::{MeshMember, NetworkSpec};
pub use table::{DiscoveryAddresses, InstanceEntry, NetworkTable, ServiceEntry};
pub use uplink::{Uplink, UplinkRequest};
