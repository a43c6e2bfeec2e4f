//! Asking before one is a member.

use std::time::Duration;

use synod_base::MemberId;
use synod_crypto::{ClusterTrust, HostCredentials, member_client};
use tokio::io::AsyncWriteExt;

use crate::dial::{DialError, Guard, Link, dial, parse_answer};
use crate::frame::Kind;
use crate::hello::Hello;
use crate::peer::question_frame;

/// Why one that wants to join has no answer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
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
    Foreign(String),
    /// The member does not talk to one that asks so.
    #[error("the member at {address} refused: {reason}")]
    Refused {
        address: String,
        /// What is missing.
        reason: String,
    },
}

/// How one that wants to join makes sure of whom it asks.
#[derive(Clone, Debug)]
pub enum JoinSecurity {
    /// By certificates of an operator's authority.
    Hosts(HostCredentials),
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
pub async fn ask_to_join(
    address: &str,
    security: JoinSecurity,
    topic: u16,
    question: &[u8],
    deadline: Duration,
) -> Result<Vec<u8>, JoinError> {
    let asked = tokio::time::timeout(deadline, ask(address, security, topic, question));
    let answer = asked.await.unwrap_or(Err(DialError::TimedOut));
    let answer = answer.map_err(|error| match (error, address.to_owned()) {
        (DialError::Foreign, address) => JoinError::Foreign(address),
        (DialError::Refused(refusal), address) => {
            JoinError::Refused { address, reason: refusal.to_string() }
        }
        (error, address) => JoinError::Connect { address, reason: error.to_string() },
    })?;
    answer.ok_or_else(|| JoinError::Declined(address.to_owned()))
}

/// Whether `member` runs at `address` (`host:port`). The caller comes as a stranger, so the member notes nothing of
/// it. Needs a tokio runtime, and takes some seconds at most. Cancel safe.
pub async fn is_up(member: MemberId, address: &str, security: JoinSecurity) -> bool {
    knock(address, security, Some(member)).await.is_ok()
}

/// Connects as a stranger to the member `to`, or to any.
async fn knock(
    address: &str,
    security: JoinSecurity,
    to: Option<MemberId>,
) -> Result<Link, DialError> {
    let guard = match security {
        JoinSecurity::Hosts(credentials) => Guard::Hosts(credentials.client().into()),
        JoinSecurity::LoopbackOnly => Guard::LoopbackOnly,
        JoinSecurity::None => Guard::Nothing,
        JoinSecurity::Trust(trust) => {
            Guard::Members(member_client(trust, None).map_err(std::io::Error::other)?.into())
        }
    };
    let hello = Hello { from: None, to: to.map(|to| (to, None)), feature_level: 0 };
    dial(address, &guard, &hello).await
}

async fn ask(
    address: &str,
    security: JoinSecurity,
    topic: u16,
    question: &[u8],
) -> Result<Option<Vec<u8>>, DialError> {
    let mut link = knock(address, security, None).await?;
    link.writer.write_all(&question_frame(1, topic, question).into_vec()).await?;
    link.writer.flush().await?;
    let (header, payload) = link.inbox.next().await?;
    if header.kind != Kind::Answer {
        return Err(std::io::Error::other("it sent something else than an answer").into());
    }
    let (_, answer) = parse_answer(&link.inbox.bytes()[payload])?;
    Ok(answer.map(<[u8]>::to_vec))
}
