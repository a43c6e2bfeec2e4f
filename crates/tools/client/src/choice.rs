//! Which of several members a command talks to. It stays with that one, so that no change is sent twice.

use std::time::Duration;

use anyhow::{Context, Result};
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Bytes;
use synod_api::MemberStatus;
use synod_base::ClusterId;
use synod_operation::{Failure, FailureKind, kind_of};
use tokio::sync::OnceCell;

use crate::{Asked, Client, hung_up};

/// How long a member may take to say how it stands: enough for a name whose first address is dead.
const STATUS_MAX: Duration = Duration::from_secs(8);

/// A member that may be asked.
#[derive(Debug)]
pub struct Candidate {
    pub client: Client,
    /// The cluster that has to answer there, if the address was learned.
    pub cluster: Option<ClusterId>,
}

#[derive(Debug)]
pub(crate) struct Choice {
    candidates: Vec<Candidate>,
    chosen: OnceCell<usize>,
}

impl Choice {
    pub(crate) fn new(candidates: Vec<Candidate>) -> Self {
        Self { candidates, chosen: OnceCell::new() }
    }

    pub(crate) async fn member(&self) -> Result<&Client> {
        let chosen = self.chosen.get_or_try_init(|| self.choose()).await?;
        Ok(&self.candidates[*chosen].client)
    }

    /// The first that knows a leader, or else the first that answers.
    async fn choose(&self) -> Result<usize> {
        let (mut leaderless, mut errors) = (None, Vec::new());
        for (at, candidate) in self.candidates.iter().enumerate() {
            match candidate.status().await {
                Ok(status) if status.leader.is_some() => return Ok(at),
                Ok(_) => leaderless = leaderless.or(Some(at)),
                Err(error) => errors.push(error),
            }
        }
        leaderless.ok_or_else(|| none_answers(errors))
    }
}

impl Candidate {
    async fn status(&self) -> Result<MemberStatus> {
        let endpoint = &self.client.endpoint;
        let asked =
            Asked { method: Method::GET, path: "/v1/status", body: Bytes::new(), key: None };
        let answer = async {
            let response = self.client.ask_own(&asked).await?;
            anyhow::Ok(response.into_body().collect().await.map_err(hung_up)?.to_bytes())
        };
        let unusable = |why: &str| {
            Failure::new(FailureKind::Unreachable, format!("{endpoint} {why} [SYN-0005]"))
        };
        let answer = tokio::time::timeout(STATUS_MAX, answer).await;
        let bytes = answer.map_err(|_| unusable("does not answer in time"))??;
        let status: MemberStatus = serde_json::from_slice(&bytes)
            .with_context(|| format!("{endpoint} is no member of a Synod cluster"))?;
        if self.cluster.is_some_and(|cluster| cluster.to_string() != status.cluster_id) {
            return Err(unusable("belongs to another cluster by now").into());
        }
        Ok(status)
    }
}

/// A refusal says more than silence does.
fn none_answers(mut errors: Vec<anyhow::Error>) -> anyhow::Error {
    if let Some(at) = errors
        .iter()
        .position(|error| matches!(kind_of(error), FailureKind::Denied | FailureKind::Usage))
    {
        return errors.swap_remove(at);
    }
    let reasons: Vec<String> = errors.iter().map(|error| format!("\n  {error:#}")).collect();
    Failure::new(FailureKind::Unreachable, format!("no member can be asked:{}", reasons.concat()))
        .into()
}
