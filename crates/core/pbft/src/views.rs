//! The view change protocol (§4.4).
//!
//! A member that leaves its view stops voting and sends a view change. The new view relies on that
//! message listing every batch that the member will ever prepare in the old view, so views only
//! increase. The next primary starts its view when it has view changes from a quorum.
//!
//! The certificates in a view change are expensive to verify, and a faulty member can send many. So
//! only the primary verifies them on arrival. Backups verify them as part of a new-view message.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_base::MemberId;

use crate::context::PbftContext;
use crate::evidence::Evidence;
use crate::message::{PbftMessage, PbftStatus};
use crate::numbers::View;
use crate::output::PbftEvent;
use crate::record::JournalRecord;
use crate::view_change::{NewView, ViewChange};
use crate::vote::QuorumCertificate;

/// The current view and the received view changes of one epoch.
#[derive(Debug, Default)]
pub(crate) struct ViewState {
    view: View,
    stage: ViewStage,
    /// Whether the message in `stage` is durable, and may be sent again.
    is_durable: bool,
    /// Each member's newest view change, with the cached result of verifying its certificates.
    changes: BTreeMap<MemberId, (ViewChange, Option<bool>)>,
}

#[derive(Debug, Default)]
enum ViewStage {
    /// View 0, which needs no new-view message.
    #[default]
    First,
    Active(NewView),
    Changing(ViewChange),
}

impl ViewState {
    pub(crate) fn view(&self) -> View {
        self.view
    }

    /// Returns the current view, or `None` during a view change.
    pub(crate) fn active_view(&self) -> Option<View> {
        (!matches!(self.stage, ViewStage::Changing(_))).then_some(self.view)
    }

    /// Returns the message that started the active view.
    pub(crate) fn active_new_view(&self) -> Option<&NewView> {
        match &self.stage {
            ViewStage::Active(new_view) => Some(new_view),
            ViewStage::First | ViewStage::Changing(_) => None,
        }
    }

    /// Returns the highest view for which `member` has signed a view change.
    pub(crate) fn announced_by(&self, member: MemberId) -> View {
        self.changes.get(&member).map_or(View::ZERO, |(change, _)| change.view())
    }

    /// Starts a change to a later view, with the stable checkpoint and all prepared certificates
    /// above it.
    pub(crate) fn leave(
        &mut self,
        context: &mut PbftContext,
        view: View,
        stable: Option<QuorumCertificate>,
        prepared: Vec<QuorumCertificate>,
    ) {
        assert!(view > self.view, "the view must increase");
        let vote = ViewChange::vote(context.committee(), view, stable.as_ref(), &prepared);
        let change = ViewChange { signed: context.sign(vote), stable, prepared };
        context.append_record(JournalRecord::ViewChange(change.clone()));
        context.journal.send_when_durable(PbftMessage::ViewChange(change.clone()));
        context.emit(PbftEvent::ViewChanging { view });
        self.enter(view, ViewStage::Changing(change));
    }

    pub(crate) fn on_view_change(&mut self, context: &PbftContext, change: ViewChange) {
        let voter = change.signed.voter;
        if change.view() > self.announced_by(voter)
            && change.is_signed(context.verifier(), context.committee())
        {
            self.changes.insert(voter, (change, None));
        }
    }

    /// On the next primary, builds the new-view message once a quorum has sent valid view changes.
    pub(crate) fn make_new_view(&mut self, context: &PbftContext) -> Option<NewView> {
        let (view, committee) = (self.view, context.committee());
        if self.active_view().is_some() || committee.roster.primary(view).id != context.id {
            return None;
        }
        let mut changes = Vec::new();
        for (change, is_valid) in self.changes.values_mut().filter(|it| it.0.view() == view) {
            let verify = || {
                change.has_valid_certificates(context.verifier(), committee, context.options.window)
            };
            if changes.len() < committee.roster.quorum() && *is_valid.get_or_insert_with(verify) {
                changes.push(&*change);
            }
        }
        if changes.len() < committee.roster.quorum() {
            return None;
        }
        let changes: Vec<ViewChange> = changes.into_iter().cloned().collect();
        let carried_over = NewView::carried_over(committee, view, &changes);
        let proposals = carried_over.into_iter().map(|vote| context.sign(vote)).collect();
        let signed = context.sign(NewView::vote(committee, view, &changes));
        Some(NewView { signed, changes, proposals })
    }

    /// Returns whether `new_view` is valid and starts the pending view or a later one. Records
    /// evidence if it conflicts with the active view's message.
    pub(crate) fn accepts(&self, context: &mut PbftContext, new_view: &NewView) -> bool {
        if let Some(known) = self.active_new_view()
            && known.signed.vote.contradicts(&new_view.signed.vote)
        {
            context.record_evidence(Evidence { first: known.signed, second: new_view.signed });
        }
        self.is_ahead(new_view)
            && new_view.is_valid(context.verifier(), context.committee(), context.options.window)
    }

    pub(crate) fn start(&mut self, context: &mut PbftContext, new_view: NewView) {
        let (view, primary) = (new_view.view(), new_view.signed.voter);
        context.append_record(JournalRecord::NewView(new_view.clone()));
        if primary == context.id {
            context.journal.send_when_durable(PbftMessage::NewView(new_view.clone()));
        }
        context.emit(PbftEvent::ViewStarted { view, primary });
        self.enter(view, ViewStage::Active(new_view));
        // A message signed by another member can be resent before it is durable here.
        self.is_durable = primary != context.id;
    }

    /// Records that one of this member's messages has become durable.
    pub(crate) fn on_message_durable(&mut self, message: &PbftMessage) {
        self.is_durable |= match (message, &self.stage) {
            (PbftMessage::NewView(durable), ViewStage::Active(current)) => {
                durable.signed == current.signed
            }
            (PbftMessage::ViewChange(durable), ViewStage::Changing(current)) => {
                durable.signed == current.signed
            }
            _ => false,
        };
    }

    /// Resends the view-change or new-view message to a peer that is not yet active in this view.
    pub(crate) fn resend(&self, context: &mut PbftContext, to: MemberId, peer_status: &PbftStatus) {
        let is_behind = peer_status.view < self.view
            || (peer_status.view == self.view && !peer_status.is_active);
        if let Some(message) = self.message().filter(|_| is_behind && self.is_durable) {
            context.send(to, message);
        }
    }

    /// Returns the record that restores this view after a restart.
    pub(crate) fn journal_record(&self) -> Option<JournalRecord> {
        match &self.stage {
            ViewStage::First => None,
            ViewStage::Active(new_view) => Some(JournalRecord::NewView(new_view.clone())),
            ViewStage::Changing(change) => Some(JournalRecord::ViewChange(change.clone())),
        }
    }

    pub(crate) fn restore_new_view(&mut self, new_view: NewView) {
        if self.is_ahead(&new_view) {
            self.enter(new_view.view(), ViewStage::Active(new_view));
        }
    }

    pub(crate) fn restore_view_change(&mut self, change: ViewChange) {
        if change.view() > self.view {
            self.enter(change.view(), ViewStage::Changing(change));
        }
    }

    /// Resends the view-change or new-view message after a restart.
    pub(crate) fn resume(&self, context: &mut PbftContext) {
        if let Some(message) = self.message() {
            context.journal.send_when_durable(message);
        }
    }

    fn message(&self) -> Option<PbftMessage> {
        match &self.stage {
            ViewStage::First => None,
            ViewStage::Active(new_view) => Some(PbftMessage::NewView(new_view.clone())),
            ViewStage::Changing(change) => Some(PbftMessage::ViewChange(change.clone())),
        }
    }

    fn is_ahead(&self, new_view: &NewView) -> bool {
        new_view.view() > self.view
            || (new_view.view() == self.view && self.active_view().is_none())
    }

    fn enter(&mut self, view: View, stage: ViewStage) {
        (self.view, self.stage, self.is_durable) = (view, stage, false);
    }
}
