//! Becoming a member of a running cluster.
//!
//! One that wants to join asks any member at its peer address. It is added, or takes the place that
//! was made for it: one with its peer URLs and without a name, since nobody has started there yet.
//! Where members have certificates it shows a join token, which also told it whom to trust, and gets
//! a certificate for its key.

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

/// What a member that wants to join says of itself.
#[derive(Clone, Debug)]
#[must_use]
pub struct JoinRequest {
    /// Where the others will reach it.
    pub peer_urls: Vec<String>,
    /// What lets it in, where members have certificates.
    pub token: Option<JoinToken>,
    /// What it shows, where members have certificates of an operator's.
    pub host_credentials: Option<HostCredentials>,
    /// Whether to add it if no place was made for it.
    pub may_add: bool,
    /// The newest feature level that it will understand.
    pub feature_level: u32,
    /// Whether a cluster without certificates may be asked beyond this machine.
    pub allow_insecure: bool,
}

/// Why a member could not join.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum JoinClusterError {
    /// No member could be asked.
    #[error(transparent)]
    Request(#[from] synod_net::JoinRequestError),
    /// The answer is of no use.
    #[error("the answer can't be read: {0}")]
    InvalidResponse(String),
    /// The key or certificate is of no use.
    #[error(transparent)]
    Certificate(#[from] synod_crypto::Error),
    /// The cluster can't let anybody in now. Ask again.
    #[error("the cluster can't let anybody in now: {0}")]
    Busy(String),
    /// The cluster said no.
    #[error("the cluster refused: {0}")]
    Rejected(String),
}

/// What is sent.
pub(crate) struct WireJoinRequest {
    pub(crate) peer_urls: Vec<String>,
    pub(crate) token: Option<String>,
    /// A certificate request.
    pub(crate) csr: Option<Vec<u8>>,
    pub(crate) may_add: bool,
    /// What it understands.
    pub(crate) feature_level: u32,
}

/// What is answered.
pub(crate) struct JoinResponse {
    pub(crate) cluster: ClusterId,
    pub(crate) member: MemberId,
    pub(crate) addresses: PeerAddresses,
    /// Its certificate and the authority's.
    pub(crate) certificates: Vec<Vec<u8>>,
}

/// Why nobody is let in.
pub(crate) struct JoinRejection {
    pub(crate) reason: String,
    /// Whether asking again may help.
    pub(crate) is_retryable: bool,
}

/// Asks the member at `address` (`host:port`) to be let in. Returns what the member begins with, and
/// its credentials where members have such. Needs a tokio runtime.
///
/// # Errors
/// When no answer comes, or the cluster refuses. It may have been added even so; asking again finds
/// the place.
pub async fn join(
    address: &str,
    request: JoinRequest,
) -> Result<(ClusterBootstrap, Option<MemberCredentials>), JoinClusterError> {
    let JoinRequest { peer_urls, token, host_credentials, may_add, feature_level, allow_insecure } =
        request;
    let key = token.is_some().then(MemberKey::create).transpose()?;
    let security = match (&token, host_credentials) {
        (Some(token), _) => JoinSecurity::Trust(ClusterTrust::Digest(token.authority())),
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
    let joined = decode_response(&response)
        .map_err(|error| JoinClusterError::InvalidResponse(error.to_string()))?;
    let joined = joined.map_err(|JoinRejection { reason, is_retryable }| match is_retryable {
        true => JoinClusterError::Busy(reason),
        false => JoinClusterError::Rejected(reason),
    })?;
    let identity = StoreIdentity { cluster: joined.cluster, member: joined.member };
    let certificates = joined.certificates.into_iter().map(Into::into).collect();
    let credentials = key.map(|key| key.with_certificates(certificates)).transpose()?;
    Ok((ClusterBootstrap::joining(identity, joined.addresses), credentials))
}

pub(crate) fn encode_response(response: &Result<JoinResponse, JoinRejection>) -> Vec<u8> {
    let mut out = vec![VERSION];
    response.is_ok().encode(&mut out);
    match response {
        Ok(joined) => joined.encode(&mut out),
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
    /// While there is no quorum the store is busy, or does not know. A learner makes room when it has caught up.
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

/// The cluster of the member at `address` (`host:port`), if it says so within `patience`. Release 0.1.0 does not. Needs
/// a tokio runtime.
pub async fn query_cluster_id(
    address: &str,
    security: JoinSecurity,
    timeout: Duration,
) -> Option<ClusterId> {
    let response =
        synod_net::request_as_non_member(address, security, topic::CLUSTER, &[], timeout).await;
    decode_all(&response.ok()?).ok()
}
