//! Binds the data plane's listeners for traffic between nodes.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use anyhow::{Context, Result};
use synod_datadir::DataDir;
use synod_netns::Uplink;
use synod_peers::NodeIdentity;
use synod_proxy::{InheritedListeners, TUNNEL_LISTENER, TunnelSetup, UPLINK_LISTENER};

/// Adds the listeners that `sockets` lacks.
pub(crate) fn listen(
    data_dir: &DataDir,
    identity: &NodeIdentity,
    sockets: &mut InheritedListeners,
) -> Result<TunnelSetup> {
    let address = SocketAddr::new(identity.settings.listen, identity.settings.address.tunnel_port);
    if sockets.get(TUNNEL_LISTENER).map(TcpListener::local_addr).transpose()? != Some(address) {
        let socket = synod_sys::port::listen(address).with_context(|| {
            format!("cannot listen for tunnels on {address}; free the port, or restore the address")
        })?;
        sockets.insert(TUNNEL_LISTENER.to_owned(), socket);
    }
    let bind_uplink = || synod_sys::port::listen((Ipv4Addr::LOCALHOST, 0).into());
    let socket = sockets.remove(UPLINK_LISTENER).map_or_else(bind_uplink, Ok)?;
    let setup = TunnelSetup { address, pem: identity.tunnel.pem().to_owned() };
    let uplink = Uplink { address: socket.local_addr()?, token: setup.uplink_token() };
    sockets.insert(UPLINK_LISTENER.to_owned(), socket);
    uplink.write(data_dir.path()).context("cannot write the address of the containers' uplink")?;
    Ok(setup)
}
