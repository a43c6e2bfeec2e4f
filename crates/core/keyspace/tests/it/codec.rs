//! Property tests of the request encoding.

use proptest::prelude::*;
use synod_base::{decode_all, encode_to_vec};
use synod_keyspace::{CommandRequest, HoldLimits, KeyspacesRestorer};

use crate::generate::request;

proptest! {
    #[test]
    fn request_round_trips(request in request()) {
        let bytes = encode_to_vec(&request);
        prop_assert_eq!(decode_all::<CommandRequest>(&bytes), Ok(request));
    }

    /// Any input that decodes must re-encode to the same bytes.
    #[test]
    fn mutated_bytes_never_panic_and_stay_canonical(
        request in request(),
        at in any::<prop::sample::Index>(),
        byte in any::<u8>(),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut bytes = encode_to_vec(&request);
        *at.get_mut(&mut bytes) = byte;
        if let Ok(other) = decode_all::<CommandRequest>(&bytes) {
            prop_assert_eq!(encode_to_vec(&other), bytes.clone());
        }
        bytes.truncate(cut.index(bytes.len()));
        if let Ok(other) = decode_all::<CommandRequest>(&bytes) {
            prop_assert_eq!(encode_to_vec(&other), bytes);
        }
    }

    #[test]
    fn random_bytes_never_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let _ = decode_all::<CommandRequest>(&bytes);
        let mut restore = KeyspacesRestorer::new(HoldLimits::default());
        let _ = restore.push(&bytes);
        if let Some(version) = bytes.first_mut() {
            *version = 1;
        }
        let _ = decode_all::<CommandRequest>(&bytes);
        let _ = KeyspacesRestorer::new(HoldLimits::default()).push(&bytes);
    }
}
