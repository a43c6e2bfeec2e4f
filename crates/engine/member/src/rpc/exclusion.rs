//! Others say that this member is none any more: is it true?
//!
//! The transport keeps asking all peers anyway, at their known addresses. Here the member says how it stands by
//! itself, and ends if it has to believe them.

use synod_base::MemberId;
use synod_peer_identity::LocalMembership;

use crate::core_thread::mailbox::CoreMessage;
use crate::rpc::RpcHandler;
use crate::view::voters;

/// What only the start of a member tells of its place in the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct StartupInfo {
    /// Its directory was empty.
    pub(crate) is_new: bool,
    /// The members that it was told of: one that was added has no other word for them at first.
    pub(crate) configured_members: Vec<MemberId>,
}

impl RpcHandler {
    /// Weighs what was said, whenever somebody says it.
    pub(crate) async fn check_exclusion(&self) {
        // One that is too busy now is told again soon.
        let Ok(view) = self.leader.view().await else { return };
        let member = view.status.id;
        let is_log_empty = view.status.last.index == synod_base::LogIndex::ZERO;
        let voters = voters(member, &view.membership, &self.startup.configured_members);
        let local =
            LocalMembership { member, voters: &voters, is_log_empty, is_new: self.startup.is_new };
        let Some(reason) = self.leader.peers().and_then(|peers| peers.check_exclusion(&local))
        else {
            return;
        };
        self.leader.mailbox.send_to_core_thread(CoreMessage::Excluded(reason));
    }
}
