//! The name and the addresses of a new node.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};

use anyhow::{Context, Result};
use clap::{Args, value_parser};
use synod_admission::check_node;
use synod_nodes::{API_PORT, NodeAddress, NodeRole, TUNNEL_PORT};
use synod_operation::{Failure, FailureKind};
use synod_peers::NodeSettings;

#[derive(Debug, Args)]
pub(super) struct NodeArgs {
    /// This node's name [default: the host name]
    #[arg(long, value_name = "NAME")]
    pub(super) name: Option<String>,

    /// The IP address to listen on [default: that of --advertise, or 0.0.0.0 for a host name]
    #[arg(long, value_name = "IP")]
    listen: Option<IpAddr>,

    /// The port of this node's API
    #[arg(long, value_name = "PORT", default_value_t = API_PORT, value_parser = value_parser!(u16).range(1..))]
    node_port: u16,

    /// The port for the services' traffic between nodes
    #[arg(long, value_name = "PORT", default_value_t = TUNNEL_PORT, value_parser = value_parser!(u16).range(1..))]
    tunnel_port: u16,

    /// The port for the store's replication between servers
    #[arg(long, value_name = "PORT", default_value_t = 2380, value_parser = value_parser!(u16).range(1..))]
    peer_port: u16,
}

impl NodeArgs {
    /// Returns checked settings with a new id.
    pub(super) fn settings(&self, host: &str, role: NodeRole) -> Result<NodeSettings> {
        let name = self.name.clone().map_or_else(host_name, Ok)?;
        let address = NodeAddress {
            host: host.trim_matches(['[', ']']).to_ascii_lowercase(),
            api_port: self.node_port,
            tunnel_port: self.tunnel_port,
            peer_port: (role == NodeRole::Server).then_some(self.peer_port),
        };
        check_node(&name, &address, &[])
            .map_err(|error| Failure::new(FailureKind::Usage, error.to_string()))?;
        // A machine's own name often resolves to loopback there, so it is not looked up.
        let listen = self.listen.or_else(|| address.host.parse().ok());
        let listen = listen.unwrap_or(match &*address.host {
            "localhost" => Ipv4Addr::LOCALHOST.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        });
        let (id, servers) = (synod_sys::random::hex(8)?, vec![address.api()]);
        Ok(NodeSettings { name, id, role, address, listen, servers })
    }
}

fn host_name() -> Result<String> {
    let text = std::fs::read_to_string("/proc/sys/kernel/hostname")
        .context("cannot read the host name; pass --name")?;
    Ok(text.trim().split('.').next().unwrap_or_default().to_ascii_lowercase())
}

/// Checks that the node's ports are free and distinct, before anything is changed.
pub(super) fn check_ports(settings: &NodeSettings) -> Result<(), Failure> {
    let NodeAddress { api_port, tunnel_port, peer_port, .. } = settings.address;
    let ports = [(api_port, "--node-port"), (tunnel_port, "--tunnel-port")];
    let ports = ports.into_iter().chain(peer_port.map(|port| (port, "--peer-port")));
    let listeners = ports.map(|(port, flag)| {
        let address = SocketAddr::new(settings.listen, port);
        TcpListener::bind(address).map_err(|error| {
            let remedy = match error.kind() {
                io::ErrorKind::AddrNotAvailable => {
                    "advertise an address of this machine, or add --listen 0.0.0.0 behind NAT"
                        .into()
                }
                _ => format!("choose another port with {flag}"),
            };
            let message = format!("cannot listen on {address}: {error}; {remedy}");
            Failure::new(FailureKind::Conflict, message)
        })
    });
    listeners.collect::<Result<Vec<_>, _>>().map(drop)
}
