//! Checks `WatchIndex` against a linear scan.

use proptest::prelude::*;
use synod_base::{Bytes, KeyspaceId};
use synod_keyspace::{KeyRange, WatchIndex};

use crate::generate::{key, key_range};

#[derive(Clone, Debug)]
enum WatchIndexStep {
    Add(u64, u32, KeyRange),
    Remove(u64),
}

fn step() -> impl Strategy<Value = WatchIndexStep> {
    prop_oneof![
        3 => (0_u64..20, 1_u32..3, key_range()).prop_map(|(n, k, range)| WatchIndexStep::Add(n, k, range)),
        1 => (0_u64..20).prop_map(WatchIndexStep::Remove),
    ]
}

proptest! {
    #[test]
    fn index_matches_linear_scan(
        steps in prop::collection::vec(step(), 0..60),
        keys in prop::collection::vec(key(), 1..10),
    ) {
        let mut index = WatchIndex::new();
        let mut all = std::collections::BTreeMap::new();
        for step in steps {
            match step {
                WatchIndexStep::Add(watcher, keyspace, range) => {
                    index.add(watcher, KeyspaceId::new(keyspace), &range);
                    all.insert(watcher, (keyspace, range));
                }
                WatchIndexStep::Remove(watcher) => {
                    prop_assert_eq!(index.remove(watcher), all.remove(&watcher).is_some());
                }
            }
            prop_assert_eq!(index.len(), all.len());
        }
        for key in keys {
            let mut found = index.matching(KeyspaceId::new(1), &Bytes::from(key.clone()));
            found.sort_unstable();
            let expected = all.iter().filter(|(_, (keyspace, range))| *keyspace == 1 && range.contains(&key));
            let expected: Vec<u64> = expected.map(|(watcher, _)| *watcher).collect();
            prop_assert_eq!(found, expected);
        }
    }
}
