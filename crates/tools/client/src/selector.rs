//! Selects one of several members for a command. The selection is final, so that no write is sent
//! twice.

use std::time::Duration;

use anyhow::{Context, Result};
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Bytes;
use synod_api::MemberStatus;
use synod_base::ClusterId;
use synod_operation::{Failure, FailureKind, kind_of};
use tokio::sync::OnceCell;

use crate::{AdminClient, RequestSpec, connection_lost};

/// Long enough for a host name whose first address is unreachable.
const STATUS_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Debug)]
pub struct MemberCandidate {
    pub client: AdminClient,
    /// The expected cluster, if the address was discovered instead of configured.
    pub cluster: Option<ClusterId>,
}

#[derive(Debug)]
pub(crate) struct MemberSelector {
    candidates: Vec<MemberCandidate>,
    selected: OnceCell<usize>,
}

impl MemberSelector {
    pub(crate) fn new(candidates: Vec<MemberCandidate>) -> Self {
        Self { candidates, selected: OnceCell::new() }
    }

    pub(crate) async fn member(&self) -> Result<&AdminClient> {
        let chosen = self.selected.get_or_try_init(|| self.choose()).await?;
        Ok(&self.candidates[*chosen].client)
    }

    /// Returns the first candidate that knows a leader, or else the first that responds.
    async fn choose(&self) -> Result<usize> {
        let (mut leaderless, mut errors) = (None, Vec::new());
        for (index, candidate) in self.candidates.iter().enumerate() {
            match candidate.status().await {
                Ok(status) if status.leader.is_some() => return Ok(index),
                Ok(_) => leaderless = leaderless.or(Some(index)),
                Err(error) => errors.push(error),
            }
        }
        leaderless.ok_or_else(|| combine_errors(errors))
    }
}

impl MemberCandidate {
    async fn status(&self) -> Result<MemberStatus> {
        let endpoint = &self.client.endpoint;
        let spec = RequestSpec {
            method: Method::GET,
            path: "/v1/status",
            body: Bytes::new(),
            idempotency_key: None,
        };
        let result = async {
            let response = self.client.send_direct(&spec).await?;
            anyhow::Ok(response.into_body().collect().await.map_err(connection_lost)?.to_bytes())
        };
        let unusable = |reason: &str| {
            Failure::new(FailureKind::Unreachable, format!("{endpoint} {reason} [SYN-0005]"))
        };
        let result = tokio::time::timeout(STATUS_TIMEOUT, result).await;
        let bytes = result.map_err(|_| unusable("timed out"))??;
        let status: MemberStatus = serde_json::from_slice(&bytes)
            .with_context(|| format!("{endpoint} is not a member of a Synod cluster"))?;
        if self.cluster.is_some_and(|cluster| cluster.to_string() != status.cluster_id) {
            return Err(unusable("now belongs to another cluster").into());
        }
        Ok(status)
    }
}

/// Combines the candidates' errors. A rejection takes priority, because it is more informative.
fn combine_errors(mut errors: Vec<anyhow::Error>) -> anyhow::Error {
    if let Some(index) = errors
        .iter()
        .position(|error| matches!(kind_of(error), FailureKind::Denied | FailureKind::Usage))
    {
        return errors.swap_remove(index);
    }
    let reasons: Vec<String> = errors.iter().map(|error| format!("\n  {error:#}")).collect();
    Failure::new(FailureKind::Unreachable, format!("no member is reachable:{}", reasons.concat()))
        .into()
}
