//! Finding out how each member of a running cluster stands.
//!
//! The member that is asked asks the others over its peer connections. Members of the first release do not know that
//! question, and a daemon whose store is elsewhere cannot put it. Such members are asked where their clients connect.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use synod_api::{CheckedMember, ClusterMember, MemberHealthReport, MemberList, MemberStatus};
use synod_client::AdminClient;
use synod_datadir::access::is_loopback_url;
use synod_operation::{FailureKind, kind_of};
use synod_sys::clock::unix_time;

/// How long a member may take to say how it stands, which it knows by itself.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// How long it may take to ask the others, too.
const CHECKUP_MAX: Duration = Duration::from_secs(7);

/// The longest pause before a member dials a peer again.
const REDIAL: Duration = Duration::from_millis(2200);

/// A member, and what was heard of it.
#[derive(Clone, Debug)]
pub(super) struct Surveyed {
    pub(super) member: ClusterMember,
    pub(super) heard: Heard,
}

#[derive(Clone, Debug)]
pub(super) enum Heard {
    /// Its clock is compared with that of the member that was asked first.
    Answer(Box<MemberHealthReport>),
    /// It may be up, and this command can't ask it for this reason.
    Closed(String),
    /// The member that was asked first is connected to it, and can't ask it more.
    Connected,
    Nothing,
}

/// A member's status, and its clock against this machine's in milliseconds.
pub(super) struct Asked {
    pub(super) status: MemberStatus,
    clock_offset_ms: i64,
}

impl Surveyed {
    pub(super) fn name(&self) -> &str {
        self.member.display_name()
    }

    /// How commands name it.
    pub(super) fn handle(&self) -> &str {
        if self.member.name.is_empty() { &self.member.id } else { &self.member.name }
    }

    pub(super) fn vitals(&self) -> Option<&MemberHealthReport> {
        if let Heard::Answer(vitals) = &self.heard { Some(vitals) } else { None }
    }
}

/// The members that answered, with their answers.
pub(super) fn answers(
    all: &[Surveyed],
) -> impl Iterator<Item = (&Surveyed, &MemberHealthReport)> + Clone {
    all.iter().filter_map(|one| Some((one, one.vitals()?)))
}

/// The clock is compared with the middle of the time that the answer took.
pub(super) async fn ask(client: &AdminClient) -> Result<Asked> {
    let before = now_ms();
    let status = client.show_status().await?;
    let middle = i64::midpoint(before, now_ms());
    let clock_offset_ms = i64::try_from(status.clock_ms).unwrap_or(i64::MAX) - middle;
    Ok(Asked { status, clock_offset_ms })
}

/// Surveys the cluster of the member behind `client`, which has answered `first`.
pub(super) async fn survey(
    client_at: &dyn Fn(&str) -> Result<AdminClient>,
    client: &AdminClient,
    first: &Asked,
) -> Result<Vec<Surveyed>> {
    // What this member knows, since there may be no quorum to ask.
    let MemberList { members } = client.list_members_locally().await?;
    let mut checked = checkup(client).await;
    if has_one_way_link(&checked) {
        // A member that has just started is not dialled again at once.
        tokio::time::sleep(REDIAL).await;
        checked = checkup(client).await;
    }
    let checked = &checked;
    let each = members.into_iter().map(|member| async move {
        let heard = match checked.iter().find(|checked| checked.id == member.id) {
            Some(CheckedMember { health: Some(vitals), .. }) => {
                Heard::Answer(Box::new(vitals.clone()))
            }
            Some(CheckedMember { is_up: false, .. }) => Heard::Nothing,
            _ => ask_as_client(&member, first, client_at).await,
        };
        Surveyed { member, heard }
    });
    Ok(join_all(each).await)
}

/// Empty where the question is not known.
async fn checkup(client: &AdminClient) -> Vec<CheckedMember> {
    match tokio::time::timeout(CHECKUP_MAX, client.show_checkup()).await {
        Ok(Ok(checkup)) => checkup.members.unwrap_or_default(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

/// Whether a member misses one that is up.
fn has_one_way_link(checked: &[CheckedMember]) -> bool {
    let vitals = checked.iter().filter_map(|member| member.health.as_ref());
    let mut missing = vitals.flat_map(|vitals| &vitals.missing);
    missing.any(|id| checked.iter().any(|member| member.is_up && member.id == *id))
}

async fn ask_as_client(
    member: &ClusterMember,
    first: &Asked,
    at: impl Fn(&str) -> Result<AdminClient>,
) -> Heard {
    if member.id == first.status.id {
        return answer(first, first);
    }
    let is_elsewhere = !member.peer_urls.iter().all(|url| is_loopback_url(url));
    let mut closed = None;
    for url in &member.client_urls {
        let asked = async { ask(&at(url)?).await };
        match tokio::time::timeout(ANSWER_MAX, asked).await {
            // A loopback address may lead to another member.
            Ok(Ok(asked)) if asked.status.id == member.id => return answer(&asked, first),
            Ok(Err(error)) if kind_of(&error) == FailureKind::Denied => {
                closed = Some(error.to_string());
            }
            _ if is_elsewhere && is_loopback_url(url) => {
                closed = Some("clients are served on loopback only".to_owned());
            }
            _ => {}
        }
    }
    match &first.status.missing {
        Some(missing) if missing.contains(&member.id) => Heard::Nothing,
        Some(_) => Heard::Connected,
        None => closed.map_or(Heard::Nothing, Heard::Closed),
    }
}

fn answer(asked: &Asked, first: &Asked) -> Heard {
    let MemberStatus { version, leader, applied, digest, missing, duplicated: twice, .. } =
        asked.status.clone();
    Heard::Answer(Box::new(MemberHealthReport {
        version,
        leader,
        applied,
        digest,
        clock_offset_ms: asked.clock_offset_ms.saturating_sub(first.clock_offset_ms),
        missing: missing.unwrap_or_default(),
        duplicated: twice,
        ..MemberHealthReport::default()
    }))
}

pub(super) fn now_ms() -> i64 {
    i64::try_from(unix_time().as_millis()).unwrap_or(i64::MAX)
}
