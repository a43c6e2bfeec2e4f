//! Views, certificates and evidence, as a survey of the members has them.

use askama::Template;
use synod_crypto::Ed25519;
use synod_pbft::{
    Committee, EpochChain, Evidence, PbftOverview, PbftVote, QuorumCertificate, RosterMember, View,
};
use synod_pbft_client::evidence::phase_name;
use synod_pbft_client::{Endorsement, PbftClusterStatus};
use synod_text::truncate;

use crate::figure::{Count, Stand};

/// Characters of a reason, which may be a member's own text.
const REASON_MAX: usize = 200;

#[derive(Template)]
#[template(path = "quorum.html")]
pub(super) struct QuorumPage<'a> {
    theme: &'static str,
    committee: &'a Committee,
    /// A tone, and how many more members may fail.
    verdict: (&'static str, String),
    view: Option<u64>,
    members: Vec<Row<'a>>,
    certificates: Vec<Signed<'a>>,
    endorsements: Vec<Endorsement>,
    lies: Vec<Lie<'a>>,
}

struct Row<'a> {
    member: &'a RosterMember,
    stand: Stand,
    reason: String,
    is_convicted: bool,
    /// Its view, last batch executed, stable checkpoint and waiting requests.
    figures: Option<[Count; 4]>,
}

/// A certificate whose signatures hold.
struct Signed<'a> {
    title: &'static str,
    vote: PbftVote,
    /// Each member of the vote's epoch, and whether it has signed.
    signers: Vec<(&'a str, bool)>,
}

struct Lie<'a> {
    member: &'a RosterMember,
    phase: &'static str,
    vote: PbftVote,
    other: PbftVote,
}

impl<'a> QuorumPage<'a> {
    pub(super) fn of(survey: &'a PbftClusterStatus, theme: &'static str) -> Self {
        let certificates =
            [("Last commit", survey.committed()), ("Stable checkpoint", survey.stable())];
        let signed = |(title, certificate)| Signed::of(title, certificate?, &survey.epochs);
        let mut lies: Vec<_> =
            survey.evidence.iter().filter_map(|it| Lie::of(it, &survey.epochs)).collect();
        lies.sort_by_key(|lie| (lie.vote.epoch, lie.vote.sequence, lie.member.id));
        Self {
            theme,
            committee: survey.epochs.current(),
            verdict: verdict(survey),
            view: survey.view().map(View::get),
            members: survey.members.iter().map(|(one, said)| Row::of(survey, one, said)).collect(),
            certificates: certificates.into_iter().filter_map(signed).collect(),
            endorsements: survey.endorsements(),
            lies,
        }
    }
}

fn verdict(survey: &PbftClusterStatus) -> (&'static str, String) {
    let roster = &survey.epochs.current().roster;
    let (sound, all) = (survey.healthy_count(), roster.members().len());
    let counted = format!("{sound} of {all} members are sound");
    match sound.checked_sub(roster.quorum()) {
        None => ("bad", format!("{counted}, and {} are needed", roster.quorum())),
        Some(0) => ("busy", format!("{counted}; no other may fail")),
        Some(more) if sound < all => ("busy", format!("{counted}; {more} more may fail")),
        Some(_) => ("good", format!("{counted}; {} may fail or lie", roster.max_faulty())),
    }
}

impl<'a> Row<'a> {
    fn of(
        survey: &PbftClusterStatus,
        member: &'a RosterMember,
        said: &Result<PbftOverview, String>,
    ) -> Self {
        let figures = |PbftOverview { status, pending, .. }: &PbftOverview| {
            [status.view.get(), status.executed.get(), status.stable.get(), *pending as u64]
                .map(Count)
        };
        Self {
            member,
            stand: Stand::of(survey.condition(member)),
            reason: said.as_ref().err().map(|text| truncate(text, REASON_MAX)).unwrap_or_default(),
            is_convicted: survey.has_equivocated(member),
            figures: said.as_ref().ok().map(figures),
        }
    }
}

impl<'a> Signed<'a> {
    fn of(
        title: &'static str,
        certificate: &QuorumCertificate,
        epochs: &'a EpochChain,
    ) -> Option<Self> {
        let members = epochs.get(certificate.vote.epoch)?.roster.members();
        let has_signed =
            |member: &RosterMember| certificate.signatures.iter().any(|(by, _)| *by == member.id);
        let signers = members.iter().map(|member| (&*member.name, has_signed(member))).collect();
        Some(Self { title, vote: certificate.vote, signers })
    }
}

impl<'a> Lie<'a> {
    fn of(evidence: &Evidence, epochs: &'a EpochChain) -> Option<Self> {
        let member = evidence.culprit(&Ed25519, epochs)?;
        Some(Self {
            member,
            phase: phase_name(evidence.first.vote.phase),
            vote: evidence.first.vote,
            other: evidence.second.vote,
        })
    }
}
