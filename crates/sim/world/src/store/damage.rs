//! Chunks of snapshots that are damaged where the transport's checksum does not see it, as by a member's bad memory.

use synod_base::{Bytes, MemberId, Xoshiro256, checksum};
use synod_raft::{Membership, MessageBody, RaftMessage};

use crate::storage_faults::random_index;

/// Damages the message, if it is a chunk of a snapshot. Returns whether it did.
pub(super) fn damage_chunk(message: &mut RaftMessage, rng: &mut Xoshiro256) -> bool {
    let MessageBody::SnapshotChunk { snapshot, offset, digest, bytes } = &mut message.body else {
        return false;
    };
    if bytes.is_empty() {
        return false;
    }
    match rng.below(4) {
        // After the sender has computed the chunk's checksum: the protocol core can see it.
        0 => *bytes = with_flipped_bit(bytes, rng),
        // Before that: only the checksums of the frames tell.
        1 | 2 => {
            *bytes = with_flipped_bit(bytes, rng);
            *digest = checksum(*offset, bytes);
        }
        // The bytes are intact, but the announcement does not describe them.
        _ => snapshot.membership = with_other_voter(&snapshot.membership),
    }
    true
}

fn with_flipped_bit(bytes: &Bytes, rng: &mut Xoshiro256) -> Bytes {
    let mut bytes = bytes.to_vec();
    let index = random_index(rng, bytes.len());
    bytes[index] ^= 1 << rng.below(8);
    bytes.into()
}

/// The voters, with a high bit set in the id of the first.
fn with_other_voter(membership: &Membership) -> Membership {
    let mut voters = membership.voters().to_vec();
    if let Some(first) = voters.first_mut() {
        *first = MemberId::new(first.get() | 1 << 9);
    }
    Membership::new(voters)
}
