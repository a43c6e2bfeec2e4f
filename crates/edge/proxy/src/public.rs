//! The steps that only public listeners take: admission, the PROXY protocol, TLS, and responses
//! before routing.

mod intercept;
mod proxy_protocol;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

pub(crate) use intercept::{intercept, internal_health};
use tokio::net::TcpStream;

use crate::client_stream::{ClientStream, ClientTransport};
use crate::proxy_state::ProxyState;
use crate::public_client::PublicClient;
use crate::tls::TlsSession;
use crate::{ListenerScheme, PublicListener};

/// Admits a connection and performs its handshakes. Replaces `peer` with the source that a load
/// balancer reports.
pub(crate) async fn open(
    proxy: &ProxyState,
    listener: PublicListener,
    mut socket: TcpStream,
    peer: &mut IpAddr,
) -> io::Result<(ClientStream, Option<TlsSession>)> {
    let (limit, trusted) = (&proxy.public_connections, &proxy.options.trusted_proxies);
    let too_many = || io::Error::other("too many connections");
    let permit = limit.admit().ok_or_else(too_many)?;
    if listener.has_proxy_protocol {
        if !trusted.contains(*peer) {
            return Err(io::Error::other("the peer is not a trusted proxy"));
        }
        *peer = proxy_protocol::read_source(&mut socket).await?.unwrap_or(*peer).to_canonical();
    }
    let address = match trusted.contains(*peer) {
        true => None,
        false => Some(limit.admit_address(*peer).ok_or_else(too_many)?),
    };
    let client = Some(Arc::new(PublicClient::new(permit, address)));
    if listener.scheme != ListenerScheme::Https {
        return Ok((ClientStream { transport: ClientTransport::Plain(socket), client }, None));
    }
    let wants_client_cert = |host: &str| proxy.snapshot.load().config.wants_client_cert(host);
    let (stream, session) = proxy.tls.accept(socket, wants_client_cert).await?;
    Ok((ClientStream { transport: ClientTransport::Tls(Box::new(stream)), client }, Some(session)))
}
