//! Fuzzes decoding log entries and applying them to the state machine.

use synod_base::{LogIndex, encode_to_vec};
use synod_keyspace::{CommandRequest, FEATURE_LEVEL, Keyspaces, KeyspacesConfig};

use super::codec;
use super::member_fixture::requests;
use crate::target::FuzzTarget;

pub(crate) const TARGET: FuzzTarget = FuzzTarget {
    name: "commands",
    samples: || requests().map(|request| encode_to_vec(&request)).collect(),
    run: |bytes| {
        let Some(request) = codec::round_trip::<CommandRequest>(bytes) else { return };
        let config = KeyspacesConfig { feature_level: FEATURE_LEVEL, ..KeyspacesConfig::default() };
        let mut state = Keyspaces::new(config);
        // Members run this check before proposing, so the log holds only commands that pass it.
        if state.check(&request.command).is_err() {
            return;
        }
        for (index, earlier) in (1..).zip(requests().take(4)) {
            let _ = state.apply(LogIndex::new(index), &earlier);
        }
        let _ = state.apply(LogIndex::new(9), &request);
        assert_eq!(state.digest(), state.recomputed_digest());
    },
    heap_per_byte: 64,
    heap_base: 256 << 10,
};
