//! Writes so much that members begin a new segment of the log, make a snapshot, and forget old entries.

use std::time::Duration;

use synod_remote::{RemoteOptions, RemoteStore};
use synod_store::{Op, Put, Store, Txn};

const VALUE_BYTES: usize = 512 << 10;
/// Somewhat more than a segment has, and than makes a snapshot due.
const WRITES: usize = 140;
const TIMEOUT: Duration = Duration::from_secs(15);

/// Writes into a keyspace of its own, and gives up where the cluster can't.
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
            // Members would remember all of it for an hour.
            if let Some((_, revision)) = written.changed.first() {
                store.compact(keyspace, *revision).await?;
            }
        }
        Ok::<_, synod_store::Error>(())
    };
    // Failing is what the fault is about; what matters is seen elsewhere.
    let _ = tokio::time::timeout(TIMEOUT, write).await;
}
