//! Corrupts snapshot chunks in ways that the transport's checksum misses, as faulty memory would.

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
        // Corruption after the chunk's checksum was computed: Raft can detect it.
        0 => *bytes = with_flipped_bit(bytes, rng),
        // Corruption before that: only the frames' checksums detect it.
        1 | 2 => {
            *bytes = with_flipped_bit(bytes, rng);
            *digest = checksum(*offset, bytes);
        }
        // The bytes are intact, but the metadata does not match them.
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

/// Returns a different membership, made by setting a high bit in the first voter's id.
fn with_other_voter(membership: &Membership) -> Membership {
    let mut voters = membership.voters().to_vec();
    if let Some(first) = voters.first_mut() {
        *first = MemberId::new(first.get() | 1 << 9);
    }
    Membership::new(voters)
}
