//! False results for clients.

use synod_base::{MemberId, encode_to_vec};
use synod_pbft::{Sequence, SignedReply, SignedRequest};

use super::plot::Plot;
use crate::byzantine::stage::Packet;
use crate::byzantine::{keys, settings};

/// Answers before any honest member can, in its own name and in that of an honest one. All liars give
/// the same result.
pub(super) fn preempt(plot: &mut Plot<'_, '_>, request: &SignedRequest) {
    let names: Vec<MemberId> =
        plot.victim().map(settings::id).into_iter().chain([plot.id()]).collect();
    for by in names {
        let results = vec![(request.digest(), encode_to_vec(&666_u64).into())];
        for reply in
            SignedReply::sign_all(&plot.host.key, plot.committee, by, Sequence::new(1), results)
        {
            plot.send_packet(keys::owner(request.client()), Packet::Reply(reply));
        }
    }
}
