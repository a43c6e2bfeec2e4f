//! Sends false results to clients.

use synod_base::{MemberId, encode_to_vec};
use synod_pbft::{Sequence, SignedReply, SignedRequest};

use super::attacker_context::AttackerContext;
use crate::byzantine::context::PbftPacket;
use crate::byzantine::{keys, settings};

/// Replies before any honest member can, under both the attacker's id and an honest member's. All
/// attackers send the same false result, so that their replies match.
pub(super) fn send_false_replies(attacker: &mut AttackerContext<'_, '_>, request: &SignedRequest) {
    let senders: Vec<MemberId> = attacker
        .pick_honest_member()
        .map(settings::member_id)
        .into_iter()
        .chain([attacker.id()])
        .collect();
    for sender in senders {
        let results = vec![(request.digest(), encode_to_vec(&666_u64).into())];
        for reply in SignedReply::sign_all(
            &attacker.host.key,
            attacker.committee,
            sender,
            Sequence::new(1),
            results,
        ) {
            attacker.send_packet(keys::owner(request.client()), PbftPacket::Reply(reply));
        }
    }
}
