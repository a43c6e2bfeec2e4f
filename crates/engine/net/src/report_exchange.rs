//! How two members find out whether one of them has gone back in time, or runs twice.
//!
//! A member that keeps notes sets the topic of its hello, or of its welcome, to `REPORTS`. Release 0.1.0 sends
//! zero there and does not look at it. If both have set it, three frames follow the welcome:
//!
//! 1. The callee sends its [`ReportMessage`].
//! 2. The caller sends its own. It is made after the first has arrived, so no note in the first is newer.
//! 3. The callee welcomes the caller again, or refuses it.
//!
//! From then on the callee sends a statement whenever its notes have changed.

use std::io;
use std::sync::{Arc, Weak};

use synod_base::MemberId;
use synod_peer_identity::{CloneCheck, ProgressReport};

use crate::dial::{self, DialError, OutboundConnection, with_timeout};
use crate::frame::PeerFrameKind;
use crate::frame_reader::PeerFrameReader;
use crate::handler::PeerHandler;
use crate::handshake::{HandshakeRejection, decode_response};
use crate::incarnations::IncarnationStore;
use crate::progress_store::PeerProgressStore;
use crate::report_message::{ReportMessage, expect_frame, invalid};
use crate::send_queue::BoxedWriter;

/// A member's side of the exchange. Clones are the same.
#[derive(Clone)]
pub(crate) struct ReportExchange {
    pub(crate) progress_store: Arc<PeerProgressStore>,
    pub(crate) incarnations: Arc<IncarnationStore>,
    pub(crate) handler: Weak<dyn PeerHandler>,
}

impl ReportExchange {
    /// The caller's part, on a connection to `callee`.
    pub(crate) async fn run_outbound(
        &self,
        peer: MemberId,
        link: &mut OutboundConnection,
    ) -> Result<(), DialError> {
        with_timeout(async {
            let theirs = ReportMessage::receive(&mut link.reader).await?;
            self.progress_store.report_message().send(&mut link.writer).await?;
            let response = expect_frame(&mut link.reader, PeerFrameKind::Welcome).await?;
            let response = decode_response(response).map_err(invalid)?;
            response.inspect_err(|rejection| self.on_rejection(rejection))?;
            Ok(self.on_report(peer, &theirs)?)
        })
        .await
    }

    /// The callee's part, up to the answer that it has to send. Returns whether the caller has a twin.
    pub(crate) async fn run_inbound(
        &self,
        peer: MemberId,
        reader: &mut PeerFrameReader<dial::BoxedReader>,
        writer: &mut BoxedWriter,
    ) -> io::Result<Result<bool, HandshakeRejection>> {
        let (generation, own) =
            (self.progress_store.generation(peer), self.progress_store.report_message());
        own.send(writer).await?;
        let theirs = ReportMessage::receive(reader).await?;
        let has_clone = match self.progress_store.on_connect(peer, generation, theirs.run) {
            CloneCheck::RejectedClone => return Ok(Err(HandshakeRejection::Cloned(peer))),
            CloneCheck::Superseded => {
                let reason = format!("another process has just called as member {peer}");
                return Ok(Err(HandshakeRejection::Other(reason)));
            }
            CloneCheck::Unique => false,
            CloneCheck::AcceptedClone => true,
        };
        let result =
            own.report.check_rollback(peer, &theirs.report).map_err(HandshakeRejection::RolledBack);
        let result = result.inspect_err(|rejection| self.incarnations.record_rejection(rejection));
        Ok(result.and_then(|()| self.check_own_progress(peer, &theirs.report)).map(|()| has_clone))
    }

    /// Takes a statement of the member that answers at the known address of `callee`.
    pub(crate) fn on_report(
        &self,
        peer: MemberId,
        theirs: &ReportMessage,
    ) -> Result<(), HandshakeRejection> {
        self.check_own_progress(peer, &theirs.report)?;
        self.progress_store.with_detector(|detector| detector.merge(&theirs.report.watermarks));
        self.progress_store.set_run_at_address(peer, Some(theirs.run));
        self.incarnations.rejected().remove(&peer);
        Ok(())
    }

    fn check_own_progress(
        &self,
        from: MemberId,
        report: &ProgressReport,
    ) -> Result<(), HandshakeRejection> {
        let (result, was_last, was_sole) = self.progress_store.with_detector(|detector| {
            let (was_waiting, was_sole) =
                (!detector.pending_voters().is_empty(), detector.sole_voter_log_end().is_some());
            (
                detector.on_report(from, report),
                was_waiting && detector.pending_voters().is_empty(),
                was_sole,
            )
        });
        if was_sole && result.is_ok() {
            // The other member is about to learn of more than the copy began with.
            self.progress_store.save();
        }
        if was_last {
            tracing::info!("no voter remembers more than this copy holds: the member takes part");
        }
        result
            .map_err(HandshakeRejection::RolledBack)
            .inspect_err(|rejection| self.on_rejection(rejection))
    }

    /// Ends this member if `refusal` is about it. One peer is enough: a note is evidence, not an opinion.
    fn on_rejection(&self, rejection: &HandshakeRejection) {
        self.incarnations.record_rejection(rejection);
        let own = self.incarnations.member();
        let has_rolled_back =
            matches!(rejection, HandshakeRejection::RolledBack(rollback) if rollback.member == own);
        if !has_rolled_back && *rejection != HandshakeRejection::Cloned(own) {
            return;
        }
        self.progress_store.with_detector(synod_peer_identity::RollbackDetector::fence);
        // A twin's directory is as good as the other's, and may be needed in its place.
        if has_rolled_back {
            self.incarnations.mark_self_replaced();
        }
        if let Some(handler) = self.handler.upgrade() {
            handler.on_rejected(rejection.to_string());
        }
    }
}
