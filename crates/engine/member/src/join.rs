//! Joins a running cluster.
//!
//! The joining member sends a request to any member's peer address. The cluster assigns it a
//! previously added member with the same peer URLs that has never started (and so has no name), or
//! adds a new member. If the cluster uses member certificates, the request carries a join token,
//! which also pins the authority to trust, and the response carries a certificate for the new
//! member's key.

use std::time::Duration;

use synod_base::{ClusterId, Decode, DecodeError, Encode, MemberId, Reader, decode_all};
use synod_crypto::{ClusterTrust, HostCredentials, JoinToken, MemberCredentials, MemberKey};
use synod_net::{JoinRequestError, JoinSecurity};
use synod_replica::StoreIdentity;
use synod_store::{ClusterChangeError, Error};
use thiserror::Error as ThisError;

use crate::bootstrap::{ClusterBootstrap, PeerAddresses};
use crate::topic;

const VERSION: u8 = 1;

/// Adding a member takes a few round trips, or an election.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// The parameters of [`join`].
#[derive(Clone, Debug)]
#[must_use]
pub struct JoinRequest {
    /// The URLs at which peers will reach the new member.
    pub peer_urls: Vec<String>,
    /// Required if the cluster issues member certificates.
    pub token: Option<JoinToken>,
    /// Required if the members use certificates provided by the operator.
    pub host_credentials: Option<HostCredentials>,
    /// Whether to add the member if it was not added beforehand.
    pub may_add: bool,
    /// The highest feature level that the new member supports.
    pub feature_level: u32,
    /// Whether to allow a connection without TLS to a non-loopback address.
    pub allow_insecure: bool,
}

/// An error from [`join`].
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum JoinClusterError {
    /// The request to the existing member failed.
    #[error(transparent)]
    Request(#[from] synod_net::JoinRequestError),
    #[error("failed to decode the join response: {0}")]
    InvalidResponse(String),
    /// The key or certificate is invalid.
    #[error(transparent)]
    Certificate(#[from] synod_crypto::Error),
    /// A temporary rejection. Retry later.
    #[error("the cluster cannot admit a member now: {0}")]
    Busy(String),
    /// A permanent rejection.
    #[error("the cluster refused: {0}")]
    Rejected(String),
}

/// The wire form of a [`JoinRequest`].
pub(crate) struct WireJoinRequest {
    pub(crate) peer_urls: Vec<String>,
    pub(crate) token: Option<String>,
    /// A certificate signing request.
    pub(crate) csr: Option<Vec<u8>>,
    pub(crate) may_add: bool,
    /// The highest feature level that the sender supports.
    pub(crate) feature_level: u32,
}

/// The response to an accepted join request.
pub(crate) struct JoinResponse {
    pub(crate) cluster: ClusterId,
    pub(crate) member: MemberId,
    pub(crate) addresses: PeerAddresses,
    /// The new member's certificate and the authority's.
    pub(crate) certificates: Vec<Vec<u8>>,
}

/// The response to a rejected join request.
pub(crate) struct JoinRejection {
    pub(crate) reason: String,
    pub(crate) is_retryable: bool,
}

/// Joins the cluster through the member at `address` (`host:port`). Returns the initial
/// configuration, and credentials if the cluster issues them. Needs a tokio runtime.
///
/// # Errors
/// Fails if no response arrives or the cluster rejects the request. The member may have been added
/// anyway; a retry then gets the same id.
pub async fn join(
    address: &str,
    request: JoinRequest,
) -> Result<(ClusterBootstrap, Option<MemberCredentials>), JoinClusterError> {
    let JoinRequest { peer_urls, token, host_credentials, may_add, feature_level, allow_insecure } =
        request;
    let key = token.is_some().then(MemberKey::create).transpose()?;
    let security = match (&token, host_credentials) {
        (Some(token), _) => JoinSecurity::Trust(ClusterTrust::Digest(token.ca_digest())),
        (None, Some(credentials)) => JoinSecurity::HostCertificates(credentials),
        (None, None) if allow_insecure => JoinSecurity::None,
        (None, None) => JoinSecurity::LoopbackOnly,
    };
    let message = WireJoinRequest {
        peer_urls,
        token: token.map(|token| token.to_string()),
        csr: key.as_ref().map(MemberKey::request).transpose()?,
        may_add,
        feature_level,
    };
    let message = synod_base::encode_to_vec(&message);
    let response =
        synod_net::request_as_non_member(address, security, topic::JOIN, &message, JOIN_TIMEOUT)
            .await;
    let response = response.map_err(|error| match error {
        JoinRequestError::Rejected { reason, .. } => JoinClusterError::Rejected(reason),
        error => error.into(),
    })?;
    let accepted = decode_response(&response)
        .map_err(|error| JoinClusterError::InvalidResponse(error.to_string()))?;
    let accepted =
        accepted.map_err(|JoinRejection { reason, is_retryable }| match is_retryable {
            true => JoinClusterError::Busy(reason),
            false => JoinClusterError::Rejected(reason),
        })?;
    let identity = StoreIdentity { cluster: accepted.cluster, member: accepted.member };
    let certificates = accepted.certificates.into_iter().map(Into::into).collect();
    let credentials = key.map(|key| key.with_certificates(certificates)).transpose()?;
    Ok((ClusterBootstrap::joining(identity, accepted.addresses), credentials))
}

pub(crate) fn encode_response(response: &Result<JoinResponse, JoinRejection>) -> Vec<u8> {
    let mut out = vec![VERSION];
    response.is_ok().encode(&mut out);
    match response {
        Ok(accepted) => accepted.encode(&mut out),
        Err(JoinRejection { reason, is_retryable }) => {
            reason.encode(&mut out);
            is_retryable.encode(&mut out);
        }
    }
    out
}

impl From<&str> for JoinRejection {
    fn from(reason: &str) -> Self {
        reason.to_owned().into()
    }
}

impl From<String> for JoinRejection {
    fn from(reason: String) -> Self {
        Self { reason, is_retryable: false }
    }
}

impl From<Error> for JoinRejection {
    fn from(error: Error) -> Self {
        ClusterChangeError::from(error).into()
    }
}

impl From<ClusterChangeError> for JoinRejection {
    /// Marks transient errors as retryable. Without a quorum the store returns `Busy` or `Unknown`,
    /// and the learner slot is freed once the current learner catches up.
    fn from(error: ClusterChangeError) -> Self {
        let is_retryable = matches!(
            error,
            ClusterChangeError::Busy
                | ClusterChangeError::NotLeader
                | ClusterChangeError::QuorumAtRisk
                | ClusterChangeError::TooManyLearners(_)
                | ClusterChangeError::Store(
                    Error::Busy | Error::Stopped { .. } | Error::Unknown { .. }
                )
        );
        Self { reason: error.to_string(), is_retryable }
    }
}

impl Encode for WireJoinRequest {
    fn encode(&self, out: &mut Vec<u8>) {
        VERSION.encode(out);
        self.peer_urls.encode(out);
        self.token.encode(out);
        self.csr.encode(out);
        self.may_add.encode(out);
        self.feature_level.encode(out);
    }
}

impl Decode for WireJoinRequest {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        check_version(input)?;
        Ok(Self {
            peer_urls: Decode::decode(input)?,
            token: Decode::decode(input)?,
            csr: Decode::decode(input)?,
            may_add: Decode::decode(input)?,
            feature_level: Decode::decode(input)?,
        })
    }
}

impl Encode for JoinResponse {
    fn encode(&self, out: &mut Vec<u8>) {
        self.cluster.encode(out);
        self.member.encode(out);
        self.addresses.encode(out);
        self.certificates.encode(out);
    }
}

impl Decode for JoinResponse {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            cluster: Decode::decode(input)?,
            member: Decode::decode(input)?,
            addresses: Decode::decode(input)?,
            certificates: Decode::decode(input)?,
        })
    }
}

pub(crate) fn decode_response(
    bytes: &[u8],
) -> Result<Result<JoinResponse, JoinRejection>, DecodeError> {
    let mut input = Reader::new(bytes);
    check_version(&mut input)?;
    let is_joined = bool::decode(&mut input)?;
    let response = match is_joined {
        true => Ok(JoinResponse::decode(&mut input)?),
        false => {
            let reason = String::decode(&mut input)?;
            Err(JoinRejection { reason, is_retryable: bool::decode(&mut input)? })
        }
    };
    input.finish()?;
    Ok(response)
}

fn check_version(input: &mut Reader<'_>) -> Result<(), DecodeError> {
    let start = input.clone();
    if u8::decode(input)? == VERSION { Ok(()) } else { Err(start.error("version 1")) }
}

/// Returns the cluster id of the member at `address` (`host:port`), if it responds within
/// `timeout`. Release 0.1.0 does not. Needs a tokio runtime.
pub async fn query_cluster_id(
    address: &str,
    security: JoinSecurity,
    timeout: Duration,
) -> Option<ClusterId> {
    let response =
        synod_net::request_as_non_member(address, security, topic::CLUSTER, &[], timeout).await;
    decode_all(&response.ok()?).ok()
}
