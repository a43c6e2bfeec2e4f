//! Falsifies view-change and new-view messages.

use synod_pbft::{NewView, PbftVote, QuorumCertificate, RequestBatch, View, ViewChange, VotePhase};
use synod_record::NodeId;

use super::liar_context::{LiarContext, bogus_digest};

pub(super) fn view_change(liar: &mut LiarContext<'_, '_>, change: ViewChange) -> ViewChange {
    let (view, stable) = (change.view(), change.stable);
    let low = stable.as_ref().map_or(liar.committee.start, |stable| stable.vote.sequence);
    match liar.shared_choice(view.get(), 8) {
        0 => sign_view_change(liar, view, None, Vec::new()),
        1 => sign_view_change(liar, view, stable, Vec::new()),
        // Certificates for the previous view that no honest member has signed.
        2 => {
            let forge = |real: &QuorumCertificate| {
                let (view, digest) = (View::new(view.get() - 1), bogus_digest(real.vote.digest));
                liar.own_certificate(PbftVote { view, digest, ..real.vote }, view.get() % 2 == 0)
            };
            sign_view_change(liar, view, stable, change.prepared.iter().map(forge).collect())
        }
        // Real certificates relabelled with the previous view.
        3 => {
            let mut prepared = oldest_certificates(liar, view, low);
            prepared.iter_mut().for_each(|it| it.vote.view = View::new(view.get() - 1));
            sign_view_change(liar, view, stable, prepared)
        }
        // Withhold certificates that only the liars can complete until a later view, in which they
        // are outdated.
        _ => {
            let mut prepared = oldest_certificates(liar, view, low);
            prepared.retain(|it| it.vote.view.next() < view);
            sign_view_change(liar, view, stable, prepared)
        }
    }
}

/// Returns the valid certificate of the earliest view for each sequence number in the window.
fn oldest_certificates(
    liar: &LiarContext<'_, '_>,
    view: View,
    low: synod_pbft::Sequence,
) -> Vec<QuorumCertificate> {
    let high = low.plus(liar.ctx.options.window);
    let all = liar.coalition.certificates(liar.committee, VotePhase::Prepare, low);
    let mut prepared: Vec<_> =
        all.take_while(|it| it.vote.sequence <= high).filter(|it| it.vote.view < view).collect();
    prepared.dedup_by_key(|it| it.vote.sequence);
    prepared
}

fn sign_view_change(
    liar: &LiarContext<'_, '_>,
    view: View,
    stable: Option<QuorumCertificate>,
    prepared: Vec<QuorumCertificate>,
) -> ViewChange {
    let signed = liar.sign(ViewChange::vote(liar.committee, view, stable.as_ref(), &prepared));
    ViewChange { signed, stable, prepared }
}

pub(super) fn new_view(liar: &mut LiarContext<'_, '_>, to: NodeId, new_view: NewView) -> NewView {
    if new_view.signed.voter != liar.id() {
        return new_view;
    }
    let (view, mut changes) = (new_view.view(), new_view.changes);
    let blank = sign_view_change(liar, view, None, Vec::new());
    let strategy = liar.shared_choice(view.get(), 7);
    match strategy {
        0 => changes = vec![blank],
        1 => changes.fill(blank),
        // Strip the certificates but keep the original signatures.
        2 => changes.iter_mut().for_each(|change| change.prepared.clear()),
        // Send half of the members a different, equally valid new view.
        3 if to.is_multiple_of(2) => {
            changes
                .iter_mut()
                .filter(|it| it.signed.voter == liar.id())
                .for_each(|it| *it = blank.clone());
        }
        _ => {}
    }
    let mut votes = NewView::carried_over(liar.committee, view, &changes);
    match strategy {
        4 => votes.clear(),
        5 | 6 => votes.iter_mut().for_each(|vote| vote.digest = RequestBatch::null().digest()),
        _ => {}
    }
    let proposals = votes.into_iter().map(|vote| liar.sign(vote)).collect();
    NewView { signed: liar.sign(NewView::vote(liar.committee, view, &changes)), changes, proposals }
}
