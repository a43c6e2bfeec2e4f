//! Writes enough data that members start a new log segment, take a snapshot and discard old
//! entries.

use std::time::Duration;

use synod_remote::{RemoteOptions, RemoteStore};
use synod_store::{Op, Put, Store, Txn};

const VALUE_BYTES: usize = 512 << 10;
/// Enough to exceed both the segment size and the snapshot threshold.
const WRITES: usize = 140;
const TIMEOUT: Duration = Duration::from_secs(15);

/// Writes to a dedicated keyspace. Stops silently on an error or timeout.
pub(crate) async fn write(members: &[(String, String)]) {
    let write = async {
        let store =
            RemoteStore::connect(RemoteOptions::new(members.iter().map(|(_, native)| native)))
                .await?;
        let keyspace = store.create_keyspace("bulk", 0).await?;
        for number in 0..WRITES {
            let (key, value) = (format!("{}", number % 8), vec![number as u8; VALUE_BYTES]);
            let put = Op::Put(Put::new(keyspace, key.as_str(), value));
            let written = store.txn(Txn::new(vec![put])).await?;
            // Compact, or the members would retain this history for an hour.
            if let Some((_, revision)) = written.changed.first() {
                store.compact(keyspace, *revision).await?;
            }
        }
        Ok::<_, synod_store::Error>(())
    };
    // Failure is expected under a fault; other checks verify correctness.
    let _ = tokio::time::timeout(TIMEOUT, write).await;
}
