//! Finds the keyspace of ZooKeeper's tree, and reads its nodes.

use std::sync::Arc;

use synod_store::{
    Consistency, Error, KeyRange, KeyValue, KeyspaceId, RangeRequest, RangeResponse, SYNOD, Store,
};
use synod_znode::{NodeRecord, keys, path};
use tokio::time::timeout;

use crate::console::Console;
use crate::frame::STORE_TIMEOUT;

pub(crate) struct ZnodeTree<'a> {
    store: &'a dyn Store,
    pub(crate) keyspace: KeyspaceId,
}

impl<'a> ZnodeTree<'a> {
    /// Returns `None` if the store has no tree yet, or does not respond.
    pub(crate) async fn find(console: &'a Console) -> Option<Self> {
        let store = &*console.deps.store;
        if let Some(&keyspace) = console.tree_keyspace.get() {
            return Some(Self { store, keyspace });
        }
        let tree = timeout(STORE_TIMEOUT, Self::search(console)).await.ok()??;
        console.tree_keyspace.get_or_init(|| tree.keyspace);
        Some(tree)
    }

    /// The store resolves a keyspace's name only by creating it, and the console must not write.
    /// So this looks for a node that every tree has. Keyspace ids are consecutive.
    async fn search(console: &'a Console) -> Option<Self> {
        let store = &*console.deps.store;
        if !store.capabilities().keyspaces {
            return None;
        }
        let apps = console.deps.subscriptions.keyspaces().opened();
        let ids = (SYNOD.get() + 1..u32::MAX).map(KeyspaceId::new);
        for keyspace in ids.filter(|id| !apps.values().any(|app| app == id)) {
            let tree = Self { store, keyspace };
            // The first id that does not exist gives an error.
            let config = tree.get(keys::node(path::CONFIG)).await.ok()?;
            if config.is_some_and(|kv| NodeRecord::decode(&kv.value).is_some()) {
                return Some(tree);
            }
        }
        None
    }

    pub(crate) async fn get(&self, key: Vec<u8>) -> Result<Option<Arc<KeyValue>>, Error> {
        Ok(self.range(RangeRequest::new(self.keyspace, KeyRange::key(key))).await?.kvs.pop())
    }

    /// Returns the names of up to `limit` children that sort after `after`, and whether more follow.
    pub(crate) async fn children(
        &self,
        parent: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<(Vec<String>, bool), Error> {
        let prefix = keys::child_nodes(parent);
        let mut range = KeyRange::prefix(&prefix[..]);
        if let (Some(after), KeyRange::Span(first, _)) = (after, &mut range) {
            *first = [&prefix, after.as_bytes(), b"\0"].concat().into();
        }
        let all = RangeRequest::new(self.keyspace, range);
        let found = self.range(RangeRequest { limit: Some(limit), keys_only: true, ..all }).await?;
        let names = found.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key[prefix.len()..]));
        Ok((names.map(String::from).collect(), found.more))
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Error> {
        self.store.range(request, Consistency::Serializable).await
    }
}
