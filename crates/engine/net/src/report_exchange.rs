//! The exchange of progress reports, which detects rolled-back and cloned members.
//!
//! A member that keeps watermarks sets the topic of its hello or welcome to `REPORTS_TOPIC`.
//! Release 0.1.0 sends zero and ignores the field. If both sides set it, three frames follow the
//! welcome:
//!
//! 1. The listener sends its [`ReportMessage`].
//! 2. The dialer sends its own. It is created after the first has arrived, so no watermark in the
//!    first is newer.
//! 3. The listener welcomes the dialer again, or rejects it.
//!
//! From then on, the listener sends a report whenever its watermarks change.

use std::io;
use std::sync::{Arc, Weak};

use synod_base::MemberId;
use synod_peer_identity::{CloneCheck, ProgressReport};

use crate::dial::{self, DialError, OutboundConnection, with_handshake_timeout};
use crate::frame::PeerFrameKind;
use crate::frame_reader::PeerFrameReader;
use crate::handler::PeerHandler;
use crate::handshake::{HandshakeRejection, decode_response};
use crate::incarnations::IncarnationStore;
use crate::progress_store::PeerProgressStore;
use crate::report_message::{ReportMessage, expect_frame, invalid_data};
use crate::send_queue::BoxedWriter;

/// The local side of the exchange. Clones share their state.
#[derive(Clone)]
pub(crate) struct ReportExchange {
    pub(crate) progress_store: Arc<PeerProgressStore>,
    pub(crate) incarnations: Arc<IncarnationStore>,
    pub(crate) handler: Weak<dyn PeerHandler>,
}

impl ReportExchange {
    /// Runs the dialer's side of the exchange.
    pub(crate) async fn run_outbound(
        &self,
        peer: MemberId,
        connection: &mut OutboundConnection,
    ) -> Result<(), DialError> {
        with_handshake_timeout(async {
            let peer_message = ReportMessage::receive(&mut connection.reader).await?;
            self.progress_store.report_message().send(&mut connection.writer).await?;
            let response = expect_frame(&mut connection.reader, PeerFrameKind::Welcome).await?;
            let response = decode_response(response).map_err(invalid_data)?;
            response.inspect_err(|rejection| self.on_rejection(rejection))?;
            Ok(self.on_report(peer, &peer_message)?)
        })
        .await
    }

    /// Runs the listener's side, except for the final response. Returns whether the peer has a
    /// clone.
    pub(crate) async fn run_inbound(
        &self,
        peer: MemberId,
        reader: &mut PeerFrameReader<dial::BoxedReader>,
        writer: &mut BoxedWriter,
    ) -> io::Result<Result<bool, HandshakeRejection>> {
        let (generation, own_message) =
            (self.progress_store.generation(peer), self.progress_store.report_message());
        own_message.send(writer).await?;
        let peer_message = ReportMessage::receive(reader).await?;
        let has_clone = match self.progress_store.on_connect(peer, generation, peer_message.run_id)
        {
            CloneCheck::RejectedClone => return Ok(Err(HandshakeRejection::Cloned(peer))),
            CloneCheck::Superseded => {
                let reason = format!("another process has just connected as member {peer}");
                return Ok(Err(HandshakeRejection::Other(reason)));
            }
            CloneCheck::Unique => false,
            CloneCheck::AcceptedClone => true,
        };
        let result = own_message
            .report
            .check_rollback(peer, &peer_message.report)
            .map_err(HandshakeRejection::RolledBack);
        let result = result.inspect_err(|rejection| self.incarnations.record_rejection(rejection));
        Ok(result
            .and_then(|()| self.check_own_progress(peer, &peer_message.report))
            .map(|()| has_clone))
    }

    /// Handles a report from a peer that was dialed at its known address.
    pub(crate) fn on_report(
        &self,
        peer: MemberId,
        peer_message: &ReportMessage,
    ) -> Result<(), HandshakeRejection> {
        self.check_own_progress(peer, &peer_message.report)?;
        self.progress_store
            .with_detector(|detector| detector.merge(&peer_message.report.watermarks));
        self.progress_store.set_run_at_address(peer, Some(peer_message.run_id));
        self.incarnations.rejected_peers().remove(&peer);
        Ok(())
    }

    /// Checks a peer's report for proof that this member has rolled back, and stops the member if
    /// so.
    fn check_own_progress(
        &self,
        from: MemberId,
        report: &ProgressReport,
    ) -> Result<(), HandshakeRejection> {
        let (result, was_last_pending_voter, was_sole_voter_copy) =
            self.progress_store.with_detector(|detector| {
                let (was_waiting, was_sole_voter_copy) = (
                    !detector.pending_voters().is_empty(),
                    detector.sole_voter_log_end().is_some(),
                );
                (
                    detector.on_report(from, report),
                    was_waiting && detector.pending_voters().is_empty(),
                    was_sole_voter_copy,
                )
            });
        if was_sole_voter_copy && result.is_ok() {
            // Mark the directory as the original before the peer learns of entries that the copy
            // has added.
            self.progress_store.save();
        }
        if was_last_pending_voter {
            tracing::info!("all voters confirm that this copy is current: the member takes part");
        }
        result
            .map_err(HandshakeRejection::RolledBack)
            .inspect_err(|rejection| self.on_rejection(rejection))
    }

    /// Stops this member if `rejection` shows that it has rolled back or is a clone. Unlike an
    /// exclusion report, this needs no majority, because a watermark proves the earlier progress.
    fn on_rejection(&self, rejection: &HandshakeRejection) {
        self.incarnations.record_rejection(rejection);
        let own_id = self.incarnations.member();
        let has_rolled_back = matches!(rejection, HandshakeRejection::RolledBack(rollback) if rollback.member == own_id);
        if !has_rolled_back && *rejection != HandshakeRejection::Cloned(own_id) {
            return;
        }
        self.progress_store.with_detector(synod_peer_identity::RollbackDetector::fence);
        // Do not mark a clone's directory: it is as good as the original, and may be needed in its
        // place.
        if has_rolled_back {
            self.incarnations.mark_self_replaced();
        }
        if let Some(handler) = self.handler.upgrade() {
            handler.on_rejected(rejection.to_string());
        }
    }
}
