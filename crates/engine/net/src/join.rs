//! Asking before one is a member.

use std::time::Duration;

use synod_base::MemberId;
use synod_crypto::{ClusterTrust, HostCredentials, member_client};
use tokio::io::AsyncWriteExt;

use crate::dial::{DialError, OutboundAuth, OutboundConnection, dial, parse_response};
use crate::frame::PeerFrameKind;
use crate::handshake::PeerHello;
use crate::peer::request_frame;

/// Why one that wants to join has no answer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinRequestError {
    /// There is no connection to a member of the right cluster.
    #[error("can't reach a member of the cluster at {address}: {reason}")]
    Connect { address: String, reason: String },
    /// The member was asked and does not answer.
    #[error("the member at {0} does not answer this")]
    Declined(String),
    /// Something else than a member answers.
    #[error(
        "{0} is no peer address: what answers there speaks another protocol; members reach each other at \
         another port than clients do, usually 2380"
    )]
    WrongProtocol(String),
    /// The member does not talk to one that asks so.
    #[error("the member at {address} refused: {reason}")]
    Rejected {
        address: String,
        /// What is missing.
        reason: String,
    },
}

/// How one that wants to join makes sure of whom it asks.
#[derive(Clone, Debug)]
pub enum JoinSecurity {
    /// By certificates of an operator's authority.
    HostCertificates(HostCredentials),
    /// Not at all, and therefore only on this machine.
    LoopbackOnly,
    /// Not at all, on any address, because the operator said so.
    None,
    /// By what the join token says of the cluster's authority.
    Trust(ClusterTrust),
}

/// Asks the member at `address` (`host:port`) something without being a member. Members answer
/// only what helps one to join. Needs a tokio runtime. Cancel safe.
///
/// # Errors
/// When there is no answer before `deadline` has passed. The question may have arrived even so.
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

/// Whether `member` runs at `address` (`host:port`). The caller comes as a stranger, so the member notes nothing of
/// it. Needs a tokio runtime, and takes some seconds at most. Cancel safe.
pub async fn is_up(member: MemberId, address: &str, security: JoinSecurity) -> bool {
    dial_anonymously(address, security, Some(member)).await.is_ok()
}

/// Connects as a stranger to the member `to`, or to any.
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
            member_client(trust, None).map_err(std::io::Error::other)?.into(),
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
    let mut link = dial_anonymously(address, security, None).await?;
    link.writer.write_all(&request_frame(1, topic, request).into_vec()).await?;
    link.writer.flush().await?;
    let (header, payload) = link.reader.next().await?;
    if header.kind != PeerFrameKind::Response {
        return Err(std::io::Error::other("it sent something else than an answer").into());
    }
    let (_, response) = parse_response(&link.reader.bytes()[payload])?;
    Ok(response.map(<[u8]>::to_vec))
}
