//! The quorum page: the views, certificates and evidence that the members report.

use askama::Template;
use synod_crypto::Ed25519;
use synod_pbft::{
    Committee, EpochChain, Evidence, PbftOverview, PbftVote, QuorumCertificate, RosterMember, View,
};
use synod_pbft_client::evidence::phase_name;
use synod_pbft_client::{Endorsement, PbftClusterStatus};
use synod_text::truncate;

use crate::display::{Count, StatusLabel};

/// Maximum characters of an error, which may be text that a member supplied.
const REASON_MAX: usize = 200;

#[derive(Template)]
#[template(path = "quorum.html")]
pub(super) struct QuorumPage<'a> {
    theme: &'static str,
    committee: &'a Committee,
    /// A CSS color class, and a sentence on how many more members may fail.
    verdict: (&'static str, String),
    view: Option<u64>,
    members: Vec<QuorumMemberRow<'a>>,
    certificates: Vec<CertificateRow<'a>>,
    endorsements: Vec<Endorsement>,
    equivocations: Vec<EquivocationCard<'a>>,
}

struct QuorumMemberRow<'a> {
    member: &'a RosterMember,
    badge: StatusLabel,
    reason: String,
    is_convicted: bool,
    /// The member's view, last executed batch, stable checkpoint and pending requests.
    stats: Option<[Count; 4]>,
}

/// A certificate with verified signatures.
struct CertificateRow<'a> {
    title: &'static str,
    vote: PbftVote,
    /// Each member of the vote's epoch, and whether it has signed.
    signers: Vec<(&'a str, bool)>,
}

/// Two conflicting votes that one member signed.
struct EquivocationCard<'a> {
    member: &'a RosterMember,
    phase: &'static str,
    vote: PbftVote,
    other: PbftVote,
}

impl<'a> QuorumPage<'a> {
    pub(super) fn new(cluster: &'a PbftClusterStatus, theme: &'static str) -> Self {
        let certificates =
            [("Last commit", cluster.committed()), ("Stable checkpoint", cluster.stable())];
        let to_row =
            |(title, certificate)| CertificateRow::new(title, certificate?, &cluster.epochs);
        let mut equivocations: Vec<_> = cluster
            .evidence
            .iter()
            .filter_map(|it| EquivocationCard::new(it, &cluster.epochs))
            .collect();
        equivocations.sort_by_key(|equivocation| {
            (equivocation.vote.epoch, equivocation.vote.sequence, equivocation.member.id)
        });
        Self {
            theme,
            committee: cluster.epochs.current(),
            verdict: verdict(cluster),
            view: cluster.view().map(View::get),
            members: cluster
                .members
                .iter()
                .map(|(member, response)| QuorumMemberRow::new(cluster, member, response))
                .collect(),
            certificates: certificates.into_iter().filter_map(to_row).collect(),
            endorsements: cluster.endorsements(),
            equivocations,
        }
    }
}

fn verdict(cluster: &PbftClusterStatus) -> (&'static str, String) {
    let roster = &cluster.epochs.current().roster;
    let (healthy, total) = (cluster.healthy_count(), roster.members().len());
    let summary = format!("{healthy} of {total} members are healthy");
    match healthy.checked_sub(roster.quorum()) {
        None => ("bad", format!("{summary}, and {} are needed", roster.quorum())),
        Some(0) => ("busy", format!("{summary}; no other may fail")),
        Some(spare) if healthy < total => ("busy", format!("{summary}; {spare} more may fail")),
        Some(_) => ("good", format!("{summary}; {} may fail or lie", roster.max_faulty())),
    }
}

impl<'a> QuorumMemberRow<'a> {
    fn new(
        cluster: &PbftClusterStatus,
        member: &'a RosterMember,
        response: &Result<PbftOverview, String>,
    ) -> Self {
        let stats = |PbftOverview { status, pending, .. }: &PbftOverview| {
            [status.view.get(), status.executed.get(), status.stable.get(), *pending as u64]
                .map(Count)
        };
        Self {
            member,
            badge: StatusLabel::new(cluster.condition(member)),
            reason: response
                .as_ref()
                .err()
                .map(|text| truncate(text, REASON_MAX))
                .unwrap_or_default(),
            is_convicted: cluster.has_equivocated(member),
            stats: response.as_ref().ok().map(stats),
        }
    }
}

impl<'a> CertificateRow<'a> {
    fn new(
        title: &'static str,
        certificate: &QuorumCertificate,
        epochs: &'a EpochChain,
    ) -> Option<Self> {
        let members = epochs.get(certificate.vote.epoch)?.roster.members();
        let has_signed = |member: &RosterMember| {
            certificate.signatures.iter().any(|(signer, _)| *signer == member.id)
        };
        let signers = members.iter().map(|member| (&*member.name, has_signed(member))).collect();
        Some(Self { title, vote: certificate.vote, signers })
    }
}

impl<'a> EquivocationCard<'a> {
    fn new(evidence: &Evidence, epochs: &'a EpochChain) -> Option<Self> {
        let member = evidence.culprit(&Ed25519, epochs)?;
        Some(Self {
            member,
            phase: phase_name(evidence.first.vote.phase),
            vote: evidence.first.vote,
            other: evidence.second.vote,
        })
    }
}
