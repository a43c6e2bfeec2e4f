//! Wrong view changes and wrong new views.

use synod_pbft::{NewView, PbftVote, QuorumCertificate, RequestBatch, View, ViewChange, VotePhase};
use synod_record::NodeId;

use super::plot::{Plot, junk};

pub(super) fn view_change(plot: &mut Plot<'_, '_>, change: ViewChange) -> ViewChange {
    let (view, stable) = (change.view(), change.stable);
    let low = stable.as_ref().map_or(plot.committee.start, |stable| stable.vote.sequence);
    match plot.choice(view.get(), 8) {
        0 => signed(plot, view, None, Vec::new()),
        1 => signed(plot, view, stable, Vec::new()),
        // Certificates of the last view that no honest member has signed.
        2 => {
            let forge = |real: &QuorumCertificate| {
                let (view, digest) = (View::new(view.get() - 1), junk(real.vote.digest));
                plot.own_certificate(PbftVote { view, digest, ..real.vote }, view.get() % 2 == 0)
            };
            signed(plot, view, stable, change.prepared.iter().map(forge).collect())
        }
        // True certificates under the name of the last view.
        3 => {
            let mut prepared = oldest(plot, view, low);
            prepared.iter_mut().for_each(|it| it.vote.view = View::new(view.get() - 1));
            signed(plot, view, stable, prepared)
        }
        // It keeps what only the liars can prove for a later view, in which that is outdated.
        _ => {
            let mut prepared = oldest(plot, view, low);
            prepared.retain(|it| it.vote.view.next() < view);
            signed(plot, view, stable, prepared)
        }
    }
}

/// For each number in the window, the true certificate of the earliest view.
fn oldest(plot: &Plot<'_, '_>, view: View, low: synod_pbft::Sequence) -> Vec<QuorumCertificate> {
    let high = low.plus(plot.stage.options.window);
    let all = plot.cabal.certificates(plot.committee, VotePhase::Prepare, low);
    let mut prepared: Vec<_> =
        all.take_while(|it| it.vote.sequence <= high).filter(|it| it.vote.view < view).collect();
    prepared.dedup_by_key(|it| it.vote.sequence);
    prepared
}

fn signed(
    plot: &Plot<'_, '_>,
    view: View,
    stable: Option<QuorumCertificate>,
    prepared: Vec<QuorumCertificate>,
) -> ViewChange {
    let signed = plot.sign(ViewChange::vote(plot.committee, view, stable.as_ref(), &prepared));
    ViewChange { signed, stable, prepared }
}

pub(super) fn new_view(plot: &mut Plot<'_, '_>, to: NodeId, new_view: NewView) -> NewView {
    if new_view.signed.voter != plot.id() {
        return new_view;
    }
    let (view, mut changes) = (new_view.view(), new_view.changes);
    let blank = signed(plot, view, None, Vec::new());
    let way = plot.choice(view.get(), 7);
    match way {
        0 => changes = vec![blank],
        1 => changes.fill(blank),
        // The others' certificates are cut out, under their true signatures.
        2 => changes.iter_mut().for_each(|change| change.prepared.clear()),
        // Half of the members get another new view, which is valid too.
        3 if to.is_multiple_of(2) => {
            changes
                .iter_mut()
                .filter(|it| it.signed.voter == plot.id())
                .for_each(|it| *it = blank.clone());
        }
        _ => {}
    }
    let mut votes = NewView::carried_over(plot.committee, view, &changes);
    match way {
        4 => votes.clear(),
        5 | 6 => votes.iter_mut().for_each(|vote| vote.digest = RequestBatch::null().digest()),
        _ => {}
    }
    let proposals = votes.into_iter().map(|vote| plot.sign(vote)).collect();
    NewView { signed: plot.sign(NewView::vote(plot.committee, view, &changes)), changes, proposals }
}
