//! The tree's keyspace in the target, through the native protocol.

use anyhow::{Result, bail};
use synod_datadir::access::ClusterAccess;
use synod_keyspace::{Command, CommandOutcome, RequestOrigin};
use synod_operation::{Failure, FailureKind};
use synod_remote::{RemoteOptions, RemoteSecurity, RemoteStore};
use synod_store::{
    Bytes, Consistency, Error, KeyRange, KeyValue, KeyspaceId, RangeRequest, RangeResponse,
    Revision, Store,
};
use synod_znode::{
    ErrorCode, ImportedNode, KEYSPACE, SessionId, TreeCommand, WriteError, keys, path,
};

use super::index::TargetIndex;
use crate::client::with_retries;
use crate::{REVISION_OFFSET, is_ahead};

const LISTING_KEYS: usize = 50_000;
/// Bounds the memory for values, each of which may have a megabyte.
const PAGE_KEYS: usize = 100;

pub(super) struct TargetTree {
    store: RemoteStore,
    keyspace: KeyspaceId,
    /// A revision that the keyspace is known to have reached.
    revision: Revision,
}

impl TargetTree {
    pub(super) async fn connect(
        members: Vec<String>,
        access: &ClusterAccess,
        quota_bytes: u64,
    ) -> Result<Self> {
        let security = access.tls(&[])?.map_or(RemoteSecurity::Plain, RemoteSecurity::Tls);
        let options = RemoteOptions { security, ..RemoteOptions::new(members) };
        let store = RemoteStore::connect(options).await.map_err(failure)?;
        let keyspace = with_retries(async || store.create_keyspace(KEYSPACE, quota_bytes).await);
        let keyspace = keyspace.await.map_err(failure)?;
        let mut target = Self { store, keyspace, revision: Revision::default() };
        target.revision = target.range(KeyRange::key(keys::node(path::ROOT))).await?.revision;
        Ok(target)
    }

    pub(super) async fn has_session(&self, session: SessionId) -> Result<bool> {
        Ok(!self.range(KeyRange::key(keys::session(session))).await?.kvs.is_empty())
    }

    pub(super) async fn load(&self, index: &mut TargetIndex) -> Result<()> {
        // The index needs a node before the record of its children.
        self.load_range(KeyRange::prefix(keys::NODES), index).await?;
        self.load_range(KeyRange::prefix(keys::CHILDREN), index).await
    }

    /// The store visits a whole range even for a limited read. So this lists many keys at once, and
    /// reads their values in short ranges.
    async fn load_range(&self, mut range: KeyRange, index: &mut TargetIndex) -> Result<()> {
        let after = |kv: &KeyValue| Bytes::from([&kv.key[..], &[0]].concat());
        loop {
            let all = RangeRequest::new(self.keyspace, range.clone());
            let request = RangeRequest { limit: Some(LISTING_KEYS), keys_only: true, ..all };
            let listing = self.read(request).await?;
            for page in listing.kvs.chunks(PAGE_KEYS) {
                let span = KeyRange::Span(page[0].key.clone(), after(&page[page.len() - 1]));
                self.range(span).await?.kvs.iter().for_each(|kv| index.load(&kv.key, &kv.value));
            }
            match (listing.kvs.last(), &mut range) {
                (Some(last), KeyRange::Span(start, _)) if listing.more => *start = after(last),
                _ => return Ok(()),
            }
        }
    }

    /// Advances the revision far beyond `zxid`, unless it is there already. That disconnects the
    /// target's ZooKeeper clients. An election at the source adds 2^32 to its zxid.
    pub(super) async fn stay_ahead_of(&mut self, zxid: Revision) -> Result<()> {
        if is_ahead(self.revision, zxid) {
            return Ok(());
        }
        let past = Revision::new(zxid.get() + REVISION_OFFSET);
        self.apply(Command::SkipRevisions { keyspace: self.keyspace, past }).await?;
        self.revision = past;
        Ok(())
    }

    /// Deletes the leaves at `removed`, and then writes `nodes`, atomically.
    pub(super) async fn import(
        &self,
        removed: Vec<String>,
        nodes: Vec<ImportedNode>,
    ) -> Result<()> {
        let written = nodes.iter().map(|node| &node.path);
        let paths: Vec<_> = removed.iter().chain(written).cloned().collect();
        let commands = vec![TreeCommand::Import { removed, nodes }];
        let outcome = self.apply(Command::Tree { keyspace: self.keyspace, commands }).await;
        let describe = |index: u32| paths.get(index as usize).map_or(path::ROOT, String::as_str);
        let results = match outcome {
            Ok(CommandOutcome::Tree(results)) => results,
            Ok(_) => bail!("the target sent an invalid response"),
            Err(error) => {
                let message = format!("failed to write {:?}: {}", describe(0), error.message);
                bail!(Failure::new(error.kind, message));
            }
        };
        let message = match results.into_iter().flatten().find_map(|result| result.outcome.err()) {
            None => return Ok(()),
            Some(WriteError { code: ErrorCode::QuotaExceeded, .. }) => {
                "the tree exceeds the target's quota; raise it with --zookeeper-quota".to_owned()
            }
            Some(WriteError { index, code }) => format!(
                "the target refused {:?} ({code:?}); stop the clients that write to the target",
                describe(index)
            ),
        };
        bail!(Failure::new(FailureKind::Conflict, message))
    }

    async fn range(&self, range: KeyRange) -> Result<RangeResponse, Failure> {
        self.read(RangeRequest::new(self.keyspace, range)).await
    }

    async fn read(&self, request: RangeRequest) -> Result<RangeResponse, Failure> {
        let read = async || self.store.range(request.clone(), Consistency::Linearizable).await;
        with_retries(read).await.map_err(failure)
    }

    async fn apply(&self, command: Command) -> Result<CommandOutcome, Failure> {
        let apply = async || self.store.apply_once(RequestOrigin::default(), command.clone()).await;
        with_retries(apply).await.map_err(failure)
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn failure(error: Error) -> Failure {
    let kind = match error {
        Error::Busy | Error::Unknown { .. } | Error::Unreachable { .. } => FailureKind::Unreachable,
        Error::Denied { .. } => FailureKind::Denied,
        _ => FailureKind::Failed,
    };
    Failure::new(kind, format!("a request to the target failed: {error}"))
}
