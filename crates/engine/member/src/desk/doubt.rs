//! Others say that this member is none any more: is it true?
//!
//! The transport keeps asking all peers anyway, at their known addresses. Here the member says how it stands by
//! itself, and ends if it has to believe them.

use synod_base::MemberId;
use synod_peer_identity::LocalMembership;

use crate::core_thread::mailbox::Message;
use crate::desk::Desk;
use crate::view::voters;

/// What only the start of a member tells of its place in the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Start {
    /// Its directory was empty.
    pub(crate) is_new: bool,
    /// The members that it was told of: one that was added has no other word for them at first.
    pub(crate) told: Vec<MemberId>,
}

impl Desk {
    /// Weighs what was said, whenever somebody says it.
    pub(crate) async fn doubt(&self) {
        // One that is too busy now is told again soon.
        let Ok(view) = self.leader.view().await else { return };
        let member = view.status.id;
        let is_blank = view.status.last.index == synod_base::LogIndex::ZERO;
        let voters = voters(member, &view.membership, &self.start.told);
        let standing = LocalMembership {
            member,
            voters: &voters,
            is_log_empty: is_blank,
            is_new: self.start.is_new,
        };
        let Some(reason) = self.leader.peers().and_then(|peers| peers.conclude(&standing)) else {
            return;
        };
        self.leader.mailbox.send_to_core_thread(Message::Expelled(reason));
    }
}
