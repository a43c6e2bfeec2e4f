//! Polls the status of each member of a running cluster.
//!
//! The contacted member queries the others over its peer connections. Members of the first release
//! lack that RPC, and a daemon with an external store cannot send it. In those cases, members are
//! queried at their client URLs.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use synod_api::{CheckedMember, ClusterMember, MemberHealthReport, MemberList, MemberStatus};
use synod_client::AdminClient;
use synod_datadir::access::is_loopback_url;
use synod_operation::{FailureKind, kind_of};
use synod_sys::clock::unix_time;

/// The timeout for a member's local status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for a health check, in which the member also queries its peers.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(7);

/// The longest backoff before a member redials a peer.
const REDIAL_BACKOFF_MAX: Duration = Duration::from_millis(2200);

#[derive(Clone, Debug)]
pub(super) struct PolledMember {
    pub(super) member: ClusterMember,
    pub(super) outcome: MemberPollOutcome,
}

#[derive(Clone, Debug)]
pub(super) enum MemberPollOutcome {
    /// The member's health. Its clock offset is relative to the contacted member.
    Responded(Box<MemberHealthReport>),
    /// The member may be up, but this command cannot query it, for the given reason.
    Inaccessible(String),
    /// The contacted member is connected to this one, but cannot get its status.
    Connected,
    NoResponse,
}

/// A member's status, and its clock offset from this machine.
pub(super) struct StatusSample {
    pub(super) status: MemberStatus,
    clock_offset_ms: i64,
}

impl PolledMember {
    pub(super) fn name(&self) -> &str {
        self.member.display_name()
    }

    /// Returns the argument that identifies the member in commands.
    pub(super) fn name_or_id(&self) -> &str {
        if self.member.name.is_empty() { &self.member.id } else { &self.member.name }
    }

    pub(super) fn health(&self) -> Option<&MemberHealthReport> {
        if let MemberPollOutcome::Responded(health) = &self.outcome { Some(health) } else { None }
    }
}

/// Returns the members that responded, with their health.
pub(super) fn responses(
    cluster: &[PolledMember],
) -> impl Iterator<Item = (&PolledMember, &MemberHealthReport)> + Clone {
    cluster.iter().filter_map(|polled| Some((polled, polled.health()?)))
}

/// Fetches a member's status, and compares its clock with the midpoint of the round trip.
pub(super) async fn fetch_status(client: &AdminClient) -> Result<StatusSample> {
    let before = now_ms();
    let status = client.show_status().await?;
    let middle = i64::midpoint(before, now_ms());
    let clock_offset_ms = i64::try_from(status.clock_ms).unwrap_or(i64::MAX) - middle;
    Ok(StatusSample { status, clock_offset_ms })
}

/// Polls the cluster through the member behind `client`, whose status is `contacted_member`.
pub(super) async fn poll_members(
    client_at: &dyn Fn(&str) -> Result<AdminClient>,
    client: &AdminClient,
    contacted_member: &StatusSample,
) -> Result<Vec<PolledMember>> {
    // Use the member's local view, since there may be no quorum.
    let MemberList { members } = client.list_members_locally().await?;
    let mut checked = fetch_health(client).await;
    if has_one_way_link(&checked) {
        // Peers do not redial a restarted member immediately.
        tokio::time::sleep(REDIAL_BACKOFF_MAX).await;
        checked = fetch_health(client).await;
    }
    let checked = &checked;
    let polls = members.into_iter().map(|member| async move {
        let outcome = match checked.iter().find(|checked| checked.id == member.id) {
            Some(CheckedMember { health: Some(health), .. }) => {
                MemberPollOutcome::Responded(Box::new(health.clone()))
            }
            Some(CheckedMember { is_up: false, .. }) => MemberPollOutcome::NoResponse,
            _ => poll_client_urls(&member, contacted_member, client_at).await,
        };
        PolledMember { member, outcome }
    });
    Ok(join_all(polls).await)
}

/// Returns the health of all members, or nothing if the request is unsupported or fails.
async fn fetch_health(client: &AdminClient) -> Vec<CheckedMember> {
    match tokio::time::timeout(HEALTH_CHECK_TIMEOUT, client.show_checkup()).await {
        Ok(Ok(checkup)) => checkup.members.unwrap_or_default(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

/// Returns whether a member cannot reach another that is up.
fn has_one_way_link(checked: &[CheckedMember]) -> bool {
    let health = checked.iter().filter_map(|member| member.health.as_ref());
    let mut missing = health.flat_map(|health| &health.missing);
    missing.any(|id| checked.iter().any(|member| member.is_up && member.id == *id))
}

async fn poll_client_urls(
    member: &ClusterMember,
    contacted_member: &StatusSample,
    client_at: impl Fn(&str) -> Result<AdminClient>,
) -> MemberPollOutcome {
    if member.id == contacted_member.status.id {
        return outcome_from_status(contacted_member, contacted_member);
    }
    let is_remote = !member.peer_urls.iter().all(|url| is_loopback_url(url));
    let mut access_error = None;
    for url in &member.client_urls {
        let sample = async { fetch_status(&client_at(url)?).await };
        match tokio::time::timeout(STATUS_TIMEOUT, sample).await {
            // A loopback address may lead to another member.
            Ok(Ok(sample)) if sample.status.id == member.id => {
                return outcome_from_status(&sample, contacted_member);
            }
            Ok(Err(error)) if kind_of(&error) == FailureKind::Denied => {
                access_error = Some(error.to_string());
            }
            _ if is_remote && is_loopback_url(url) => {
                access_error = Some("clients are served on loopback only".to_owned());
            }
            _ => {}
        }
    }
    match &contacted_member.status.missing {
        Some(missing) if missing.contains(&member.id) => MemberPollOutcome::NoResponse,
        Some(_) => MemberPollOutcome::Connected,
        None => access_error.map_or(MemberPollOutcome::NoResponse, MemberPollOutcome::Inaccessible),
    }
}

fn outcome_from_status(
    sample: &StatusSample,
    contacted_member: &StatusSample,
) -> MemberPollOutcome {
    let MemberStatus { version, leader, applied, digest, missing, duplicated, .. } =
        sample.status.clone();
    MemberPollOutcome::Responded(Box::new(MemberHealthReport {
        version,
        leader,
        applied,
        digest,
        clock_offset_ms: sample.clock_offset_ms.saturating_sub(contacted_member.clock_offset_ms),
        missing: missing.unwrap_or_default(),
        duplicated,
        ..MemberHealthReport::default()
    }))
}

pub(super) fn now_ms() -> i64 {
    i64::try_from(unix_time().as_millis()).unwrap_or(i64::MAX)
}
