//! Requests from a process that is not a member, such as one that is joining.

use std::time::Duration;

use synod_base::MemberId;
use synod_crypto::{ClusterTrust, HostCredentials, member_client_config};
use tokio::io::AsyncWriteExt;

use crate::dial::{DialError, OutboundAuth, OutboundConnection, dial, parse_response};
use crate::frame::PeerFrameKind;
use crate::handshake::PeerHello;
use crate::peer::request_frame;

/// An error from [`request_as_non_member`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinRequestError {
    /// There is no connection to a member of the right cluster.
    #[error("can't reach a member of the cluster at {address}: {reason}")]
    Connect { address: String, reason: String },
    /// The member received the request and declined it.
    #[error("the member at {0} declined the request")]
    Declined(String),
    /// The address is not a peer listener.
    #[error(
        "{0} is not a peer address: the server there uses another protocol; use the peer port, \
         usually 2380, not the client port"
    )]
    WrongProtocol(String),
    /// The member rejected the handshake.
    #[error("the member at {address} refused: {reason}")]
    Rejected { address: String, reason: String },
}

/// The way a non-member authenticates the member that it connects to.
#[derive(Clone, Debug)]
pub enum JoinSecurity {
    /// Certificates from the operator's authority.
    HostCertificates(HostCredentials),
    /// No authentication, and therefore only loopback addresses.
    LoopbackOnly,
    /// No authentication on any address, at the operator's request.
    None,
    /// The cluster's authority, for example as pinned by a join token.
    Trust(ClusterTrust),
}

/// Sends a request to the member at `address` (`host:port`). Members serve non-members only the
/// topics needed to join. Needs a tokio runtime. Cancel safe.
///
/// # Errors
/// Fails if no response arrives within `timeout`. The request may have been delivered anyway.
pub async fn request_as_non_member(
    address: &str,
    security: JoinSecurity,
    topic: u16,
    request: &[u8],
    timeout: Duration,
) -> Result<Vec<u8>, JoinRequestError> {
    let exchange = tokio::time::timeout(timeout, send_request(address, security, topic, request));
    let response = exchange.await.unwrap_or(Err(DialError::TimedOut));
    let response = response.map_err(|error| match (error, address.to_owned()) {
        (DialError::WrongProtocol, address) => JoinRequestError::WrongProtocol(address),
        (DialError::Rejected(rejection), address) => {
            JoinRequestError::Rejected { address, reason: rejection.to_string() }
        }
        (error, address) => JoinRequestError::Connect { address, reason: error.to_string() },
    })?;
    response.ok_or_else(|| JoinRequestError::Declined(address.to_owned()))
}

/// Returns whether `member` runs at `address` (`host:port`). Connects anonymously, so the member
/// records nothing. Needs a tokio runtime, and takes at most a few seconds. Cancel safe.
pub async fn is_up(member: MemberId, address: &str, security: JoinSecurity) -> bool {
    dial_anonymously(address, security, Some(member)).await.is_ok()
}

/// Connects to the member `to`, or to any member if it is `None`.
async fn dial_anonymously(
    address: &str,
    security: JoinSecurity,
    to: Option<MemberId>,
) -> Result<OutboundConnection, DialError> {
    let auth = match security {
        JoinSecurity::HostCertificates(credentials) => {
            OutboundAuth::HostCertificates(credentials.client().into())
        }
        JoinSecurity::LoopbackOnly => OutboundAuth::LoopbackOnly,
        JoinSecurity::None => OutboundAuth::None,
        JoinSecurity::Trust(trust) => OutboundAuth::MemberCertificates(
            member_client_config(trust, None).map_err(std::io::Error::other)?.into(),
        ),
    };
    let hello = PeerHello { from: None, to: to.map(|to| (to, None)), feature_level: 0 };
    dial(address, &auth, &hello).await
}

async fn send_request(
    address: &str,
    security: JoinSecurity,
    topic: u16,
    request: &[u8],
) -> Result<Option<Vec<u8>>, DialError> {
    let mut connection = dial_anonymously(address, security, None).await?;
    connection.writer.write_all(&request_frame(1, topic, request).into_vec()).await?;
    connection.writer.flush().await?;
    let (header, payload) = connection.reader.next().await?;
    if header.kind != PeerFrameKind::Response {
        return Err(std::io::Error::other("expected a response frame").into());
    }
    let (_, response) = parse_response(&connection.reader.bytes()[payload])?;
    Ok(response.map(<[u8]>::to_vec))
}
