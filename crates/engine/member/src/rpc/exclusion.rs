//! Stops this member once enough peers confirm that it is excluded from the cluster.
//!
//! The transport collects the peers' reports as it dials their known addresses. This module
//! supplies the member's own view of the membership.

use synod_base::MemberId;
use synod_peer_identity::LocalMembership;

use crate::core_thread::mailbox::CoreMessage;
use crate::rpc::RpcHandler;
use crate::view::voters;

/// Facts about the membership that are known only at startup.
#[derive(Clone, Debug, Default)]
pub(crate) struct StartupInfo {
    /// The data directory was empty.
    pub(crate) is_first_start: bool,
    /// The members from the configuration. A newly added member knows no others until it receives
    /// the log.
    pub(crate) configured_members: Vec<MemberId>,
}

impl RpcHandler {
    /// Evaluates the exclusion reports. Runs whenever a peer sends one.
    pub(crate) async fn check_exclusion(&self) {
        // A busy member can skip the check, because the peer soon reports again.
        let Ok(view) = self.leader.view().await else { return };
        let member = view.status.id;
        let is_log_empty = view.status.last.index == synod_base::LogIndex::ZERO;
        let voters = voters(member, &view.membership, &self.startup.configured_members);
        let local = LocalMembership {
            member,
            voters: &voters,
            is_log_empty,
            is_first_start: self.startup.is_first_start,
        };
        let Some(reason) = self.leader.peers().and_then(|peers| peers.check_exclusion(&local))
        else {
            return;
        };
        self.leader.mailbox.send_to_core_thread(CoreMessage::Excluded(reason));
    }
}
