//! Polls every member for its status. The calls need no signing key and bypass consensus.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synod_crypto::Ed25519;
use synod_pbft::{EpochChain, Evidence, PbftOverview, QuorumCertificate, RosterMember, VotePhase};
use synod_remote::RemoteSecurity;
use synod_remote::wire::{NativeCall, NativeReply, PbftMemberReport};
use tokio::time::Instant;

use crate::link::call_once;

/// The most evidence items accepted from one member, which is more than an honest member keeps.
/// Without a limit, a faulty member could fabricate any amount against itself, at a cost of two
/// signature checks each.
const EVIDENCE_MAX: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PbftClusterStatus {
    /// The longest verified chain of rosters that any member returned.
    pub epochs: EpochChain,
    /// The members of the newest roster, sorted by name. An overview's certificates and evidence
    /// are verified; the rest is self-reported.
    pub members: Vec<(RosterMember, Result<PbftOverview, String>)>,
    /// Pairs of conflicting votes that prove a member faulty, verified and deduplicated.
    pub evidence: Vec<Evidence>,
}

/// Polls all members of the newest roster, allowing each `timeout` to respond.
pub async fn cluster_status(mut epochs: EpochChain, timeout: Duration) -> PbftClusterStatus {
    let (mut polled, mut polls) = (Vec::new(), FuturesUnordered::new());
    let mut responses: Vec<(RosterMember, Result<PbftOverview, String>)> = Vec::new();
    let members = loop {
        let roster = epochs.current().roster.members();
        for member in roster {
            if !polled.contains(member) {
                polled.push(member.clone());
                polls.push(poll_member(member.clone(), epochs.clone(), Instant::now() + timeout));
            }
        }
        let find_response =
            |member: &RosterMember| responses.iter().find(|(other, _)| other == member).cloned();
        if let Some(members) = roster.iter().map(find_response).collect::<Option<Vec<_>>>() {
            break members;
        }
        let (member, overview, member_epochs) =
            polls.next().await.expect("a poll is still pending");
        responses.push((member, overview));
        if member_epochs.current().epoch > epochs.current().epoch {
            epochs = member_epochs;
        }
    };
    let evidence =
        dedup_evidence(responses.iter().flat_map(|(_, it)| it).flat_map(|it| &it.evidence));
    PbftClusterStatus { epochs, members, evidence }
}

async fn poll_member(
    member: RosterMember,
    mut epochs: EpochChain,
    deadline: Instant,
) -> (RosterMember, Result<PbftOverview, String>, EpochChain) {
    let overview = fetch_overview(&member, &mut epochs, deadline).await;
    let checked = overview.and_then(|overview| verify_overview(&member, &epochs, overview));
    (member, checked, epochs)
}

/// Fetches a member's overview, and extends `epochs` with its handovers.
async fn fetch_overview(
    member: &RosterMember,
    epochs: &mut EpochChain,
    deadline: Instant,
) -> Result<PbftOverview, String> {
    loop {
        let call = NativeCall::Overview(epochs.current().epoch);
        let remaining = Duration::from_millis((deadline - Instant::now()).as_millis() as u64 + 1);
        let NativeReply::Report(report) =
            call_once(&member.client_address, &RemoteSecurity::Plain, call, remaining).await?
        else {
            return Err("unexpected response".into());
        };
        if report.cluster != epochs.first().cluster {
            return Err("it serves a cluster that was founded with another roster".into());
        }
        if !report.handovers.iter().all(|handover| epochs.extend(&Ed25519, handover)) {
            return Err("it sent an invalid handover".into());
        }
        if report.handovers.len() < PbftMemberReport::HANDOVERS_MAX {
            return Ok(report.overview);
        }
    }
}

fn verify_overview(
    member: &RosterMember,
    epochs: &EpochChain,
    overview: PbftOverview,
) -> Result<PbftOverview, String> {
    let is_valid = |phase, certificate: &Option<QuorumCertificate>| {
        certificate.as_ref().is_none_or(|certificate| {
            let committee = epochs.get(certificate.vote.epoch);
            committee.is_some_and(|it| it.is_certified(&Ed25519, phase, certificate))
        })
    };
    let problem = if overview.id != member.id {
        "another member responds at its address"
    } else if !is_valid(VotePhase::Checkpoint, &overview.stable) {
        "it sent an invalid checkpoint certificate"
    } else if !is_valid(VotePhase::Commit, &overview.committed) {
        "it sent an invalid commit certificate"
    } else if overview.evidence.len() > EVIDENCE_MAX
        || overview.evidence.iter().any(|it| it.culprit(&Ed25519, epochs).is_none())
    {
        "it sent invalid evidence"
    } else {
        return Ok(overview);
    };
    Err(problem.into())
}

fn dedup_evidence<'a>(all: impl Iterator<Item = &'a Evidence>) -> Vec<Evidence> {
    let mut distinct = Vec::new();
    for evidence in all {
        let swapped = Evidence { first: evidence.second, second: evidence.first };
        if !distinct.contains(evidence) && !distinct.contains(&swapped) {
            distinct.push(*evidence);
        }
    }
    distinct
}
