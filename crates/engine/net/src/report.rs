//! How two members find out whether one of them has gone back in time, or runs twice.
//!
//! A member that keeps notes sets the topic of its hello, or of its welcome, to `REPORTS`. Release 0.1.0 sends
//! zero there and does not look at it. If both have set it, three frames follow the welcome:
//!
//! 1. The callee sends its [`Statement`].
//! 2. The caller sends its own. It is made after the first has arrived, so no note in the first is newer.
//! 3. The callee welcomes the caller again, or refuses it.
//!
//! From then on the callee sends a statement whenever its notes have changed.

use std::io;
use std::sync::{Arc, Weak};

use synod_base::MemberId;
use synod_peer_identity::{CloneCheck, ProgressReport};

use crate::dial::{self, DialError, Link, within};
use crate::frame::Kind;
use crate::handler::Handler;
use crate::hello::{Refusal, decode_answer};
use crate::inbox::Inbox;
use crate::incarnations::Incarnations;
use crate::notebook::Notebook;
use crate::outbox::Writer;
use crate::statement::{Statement, invalid, next};

/// A member's side of the exchange. Clones are the same.
#[derive(Clone)]
pub(crate) struct Reporter {
    pub(crate) notebook: Arc<Notebook>,
    pub(crate) incarnations: Arc<Incarnations>,
    pub(crate) handler: Weak<dyn Handler>,
}

impl Reporter {
    /// The caller's part, on a connection to `callee`.
    pub(crate) async fn call(&self, callee: MemberId, link: &mut Link) -> Result<(), DialError> {
        within(async {
            let theirs = Statement::receive(&mut link.inbox).await?;
            self.notebook.statement().send(&mut link.writer).await?;
            let answer = next(&mut link.inbox, Kind::Welcome).await?;
            let answer = decode_answer(answer).map_err(invalid)?;
            answer.inspect_err(|refusal| self.on_refusal(refusal))?;
            Ok(self.on_statement(callee, &theirs)?)
        })
        .await
    }

    /// The callee's part, up to the answer that it has to send. Returns whether the caller has a twin.
    pub(crate) async fn examine(
        &self,
        caller: MemberId,
        inbox: &mut Inbox<dial::Reader>,
        writer: &mut Writer,
    ) -> io::Result<Result<bool, Refusal>> {
        let (turn, own) = (self.notebook.turn(caller), self.notebook.statement());
        own.send(writer).await?;
        let theirs = Statement::receive(inbox).await?;
        let has_twin = match self.notebook.on_call(caller, turn, theirs.run) {
            CloneCheck::RejectedClone => return Ok(Err(Refusal::Twice(caller))),
            CloneCheck::Superseded => {
                let reason = format!("another process has just called as member {caller}");
                return Ok(Err(Refusal::Unfit(reason)));
            }
            CloneCheck::Unique => false,
            CloneCheck::AcceptedClone => true,
        };
        let judged = own.report.check_rollback(caller, &theirs.report).map_err(Refusal::GoneBack);
        let judged = judged.inspect_err(|refusal| self.incarnations.record_refusal(refusal));
        Ok(judged.and_then(|()| self.hear(caller, &theirs.report)).map(|()| has_twin))
    }

    /// Takes a statement of the member that answers at the known address of `callee`.
    pub(crate) fn on_statement(&self, callee: MemberId, theirs: &Statement) -> Result<(), Refusal> {
        self.hear(callee, &theirs.report)?;
        self.notebook.with(|memory| memory.merge(&theirs.report.watermarks));
        self.notebook.set_resident(callee, Some(theirs.run));
        self.incarnations.refused().remove(&callee);
        Ok(())
    }

    fn hear(&self, from: MemberId, report: &ProgressReport) -> Result<(), Refusal> {
        let (heard, was_last, was_sole) = self.notebook.with(|memory| {
            let (has_waited, was_sole) =
                (!memory.pending_voters().is_empty(), memory.sole_voter_log_end().is_some());
            (
                memory.on_report(from, report),
                has_waited && memory.pending_voters().is_empty(),
                was_sole,
            )
        });
        if was_sole && heard.is_ok() {
            // The other member is about to learn of more than the copy began with.
            self.notebook.save();
        }
        if was_last {
            tracing::info!("no voter remembers more than this copy holds: the member takes part");
        }
        heard.map_err(Refusal::GoneBack).inspect_err(|refusal| self.on_refusal(refusal))
    }

    /// Ends this member if `refusal` is about it. One peer is enough: a note is evidence, not an opinion.
    fn on_refusal(&self, refusal: &Refusal) {
        self.incarnations.record_refusal(refusal);
        let own = self.incarnations.member();
        let has_gone_back = matches!(refusal, Refusal::GoneBack(gone) if gone.member == own);
        if !has_gone_back && *refusal != Refusal::Twice(own) {
            return;
        }
        self.notebook.with(synod_peer_identity::RollbackDetector::fence);
        // A twin's directory is as good as the other's, and may be needed in its place.
        if has_gone_back {
            self.incarnations.give_up_as_replaced();
        }
        if let Some(handler) = self.handler.upgrade() {
            handler.on_refused(refusal.to_string());
        }
    }
}
