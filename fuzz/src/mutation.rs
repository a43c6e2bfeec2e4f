//! Generates inputs by mutating valid samples, or as random bytes.

use synod_base::{Xoshiro256, checksum};

/// Longer inputs are truncated, since they only slow down fuzzing.
const LEN_MAX: usize = 64 << 10;

/// Values that tend to trigger overflows and off-by-one errors.
const BOUNDARY_VALUES: [u64; 10] =
    [0, 1, 0x7f, 0x80, 0xff, 0xffff, 0x7fff_ffff, 0xffff_ffff, i64::MAX as u64, u64::MAX];

/// Returns the input for one round, deterministically.
pub(crate) fn generate_input(samples: &[Vec<u8>], target: &str, seed: u64, round: u64) -> Vec<u8> {
    let mut rng = Xoshiro256::new(checksum(seed, target.as_bytes()) ^ round);
    if rng.below(16) == 0 {
        let len = rng.below(300);
        return (0..len).map(|_| random_byte(&mut rng)).collect();
    }
    let mut bytes = random_sample(samples, &mut rng).to_vec();
    for _ in 0..=rng.below(4) {
        mutate(&mut bytes, samples, &mut rng);
    }
    bytes.truncate(LEN_MAX);
    bytes
}

fn mutate(bytes: &mut Vec<u8>, samples: &[Vec<u8>], rng: &mut Xoshiro256) {
    let (offset, end) = (random_offset(bytes, rng), random_offset(bytes, rng));
    let (offset, end) = (offset.min(end), offset.max(end));
    match rng.below(10) {
        0 => bytes.truncate(offset),
        1 => drop(bytes.drain(offset..end.min(offset + 16))),
        2 => {
            let repeated = bytes[offset..end].to_vec();
            bytes.splice(offset..offset, repeated);
        }
        3 => bytes.insert(offset, random_byte(rng)),
        4 => {
            // Replace the tail with that of another sample.
            let other = random_sample(samples, rng);
            let from = random_offset(other, rng);
            bytes.splice(offset.., other[from..].iter().copied());
        }
        5 | 6 => {
            let boundary_value =
                BOUNDARY_VALUES[random_index(BOUNDARY_VALUES.len(), rng)].to_le_bytes();
            let len = (bytes.len() - offset).min([1, 2, 4, 8][random_index(4, rng)]);
            bytes[offset..offset + len].copy_from_slice(&boundary_value[..len]);
        }
        7 if offset < bytes.len() => bytes[offset] ^= 1 << rng.below(8),
        _ if offset < bytes.len() => bytes[offset] = random_byte(rng),
        _ => bytes.push(random_byte(rng)),
    }
}

fn random_sample<'a>(samples: &'a [Vec<u8>], rng: &mut Xoshiro256) -> &'a [u8] {
    &samples[random_index(samples.len(), rng)]
}

/// Returns an offset in `0..=bytes.len()`.
fn random_offset(bytes: &[u8], rng: &mut Xoshiro256) -> usize {
    random_index(bytes.len() + 1, rng)
}

fn random_index(len: usize, rng: &mut Xoshiro256) -> usize {
    usize::try_from(rng.below(len as u64)).expect("an index fits in usize")
}

fn random_byte(rng: &mut Xoshiro256) -> u8 {
    rng.next_u64().to_le_bytes()[0]
}
