//! Sends false results to clients.

use synod_base::{MemberId, encode_to_vec};
use synod_pbft::{Sequence, SignedReply, SignedRequest};

use super::liar_context::LiarContext;
use crate::byzantine::context::PbftPacket;
use crate::byzantine::{keys, settings};

/// Replies before any honest member can, both as the liar and under an honest member's id. All
/// liars send the same result.
pub(super) fn preempt(liar: &mut LiarContext<'_, '_>, request: &SignedRequest) {
    let names: Vec<MemberId> =
        liar.victim().map(settings::id).into_iter().chain([liar.id()]).collect();
    for by in names {
        let results = vec![(request.digest(), encode_to_vec(&666_u64).into())];
        for reply in
            SignedReply::sign_all(&liar.host.key, liar.committee, by, Sequence::new(1), results)
        {
            liar.send_packet(keys::owner(request.client()), PbftPacket::Reply(reply));
        }
    }
}
