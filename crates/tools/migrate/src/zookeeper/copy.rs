//! Walks the source's tree, and writes the differences to the target.

use std::time::Instant;

use anyhow::{Result, bail};
use synod_operation::{Failure, FailureKind, Reporter};
use synod_znode::{AclEntry, ErrorCode, Identity, ImportedNode, Stat, path};
use synod_zookeeper::wire::{ReadKind, Request, Response};

use super::index::TargetIndex;
use super::source::{SUPER_USER_HINT, SourceClient, read_failure, read_request};
use super::target::TargetTree;

/// The number of reads in flight, which is ZooKeeper's default limit for a server.
const BATCH_NODES: usize = 1000;
/// The size of an import, unless a single node is larger.
pub(super) const BATCH_BYTES: usize = 512 << 10;
/// An upper bound of the bytes that a node, or an entry of its ACL, needs besides its strings.
const OVERHEAD_BYTES: usize = 100;

const NO_NODE: i32 = ErrorCode::NoNode as i32;

pub(super) struct TreeCopy<'a> {
    pub(super) source: SourceClient,
    target: TargetTree,
    index: TargetIndex,
    reporter: &'a dyn Reporter,
    reported_at: Instant,
    deleted: usize,
    pass: PassCounts,
}

#[derive(Default)]
struct PassCounts {
    read: usize,
    /// Nodes that were written or deleted, or that changed between two reads.
    differences: usize,
    ephemerals: usize,
}

impl<'a> TreeCopy<'a> {
    pub(super) fn new(
        source: SourceClient,
        target: TargetTree,
        index: TargetIndex,
        reporter: &'a dyn Reporter,
    ) -> Self {
        let (reported_at, pass) = (Instant::now(), PassCounts::default());
        Self { source, target, index, reporter, reported_at, deleted: 0, pass }
    }

    /// Creates the subtree's ancestors, and deletes the nodes that cannot be overwritten.
    pub(super) async fn prepare_target(&mut self) -> Result<()> {
        self.copy(&self.index.missing_ancestors()).await?;
        let expiring = self.index.take_expiring();
        self.remove(&expiring).await
    }

    /// Walks the subtree once, depth first. Returns the number of differences.
    pub(super) async fn run_pass(&mut self, number: u32) -> Result<usize> {
        self.pass = PassCounts::default();
        self.index.start_pass();
        self.source.sync().await?;
        let mut pending = vec![self.index.root.clone()];
        while !pending.is_empty() {
            let batch = pending.split_off(pending.len().saturating_sub(BATCH_NODES));
            let parents = self.copy(&batch).await?;
            self.list_children(&parents, &mut pending).await?;
            self.report_status(number);
        }
        let removed = self.index.take_unvisited();
        self.remove(&removed).await?;
        for parents in self.index.parents_of(&removed).chunks(BATCH_NODES) {
            self.copy(parents).await?;
        }
        self.target.stay_ahead_of(self.source.zxid()).await?;
        Ok(self.pass.differences)
    }

    pub(super) fn report_summary(&self) {
        let ((written, unchanged), deleted) = (self.index.counts(), self.deleted);
        self.reporter.success(&format!(
            "nodes: {written} written, {deleted} deleted, {unchanged} unchanged"
        ));
        if self.pass.ephemerals > 0 {
            self.reporter.message(&format!(
                "ephemeral nodes: {} not copied; their owners must create them again",
                self.pass.ephemerals
            ));
        }
        self.reporter.message(
            "any container and TTL nodes are now persistent, because ZooKeeper does not reveal them",
        );
    }

    /// Copies those of the nodes that differ. Returns the nodes that have children, and are now in
    /// the target.
    async fn copy(&mut self, paths: &[String]) -> Result<Vec<String>> {
        let requests: Vec<_> =
            paths.iter().map(|path| Request::GetAcl { path: path.clone() }).collect();
        let (mut parents, mut changed) = (Vec::new(), Vec::new());
        for (path, response) in paths.iter().zip(self.source.read(&requests).await?) {
            self.pass.read += 1;
            match response {
                Response::Acl(_, stat) if stat.ephemeral_owner != 0 => self.pass.ephemerals += 1,
                Response::Acl(acl, stat) if self.index.visit(path, &stat, &acl) => {
                    parents.extend((stat.num_children > 0).then(|| path.clone()));
                }
                Response::Acl(acl, stat) => {
                    check_acl(path, &acl)?;
                    changed.push(ImportedNode { path: path.clone(), data: None, acl, stat });
                }
                Response::Error(NO_NODE) => {}
                other => bail!(read_failure(path, Some(&other))),
            }
        }
        self.pass.differences += changed.len();
        for batch in batches(changed, node_bytes) {
            let nodes = self.read_data(batch).await?;
            parents.extend(
                nodes.iter().filter(|node| node.stat.num_children > 0).map(|it| it.path.clone()),
            );
            self.target.stay_ahead_of(self.source.zxid()).await?;
            // A node may have grown since its size was read.
            for nodes in batches(nodes, node_bytes) {
                nodes
                    .iter()
                    .for_each(|node| self.index.on_written(&node.path, &node.stat, &node.acl));
                self.target.import(Vec::new(), nodes).await?;
            }
        }
        Ok(parents)
    }

    /// Adds the data to the nodes, and drops those that have been deleted meanwhile.
    async fn read_data(&mut self, nodes: Vec<ImportedNode>) -> Result<Vec<ImportedNode>> {
        let requests: Vec<_> =
            nodes.iter().map(|node| read_request(ReadKind::Data, &node.path)).collect();
        let responses = self.source.read(&requests).await?;
        let nodes = nodes.into_iter().zip(responses);
        nodes.filter_map(|(node, response)| with_data(node, response).transpose()).collect()
    }

    async fn list_children(&mut self, parents: &[String], paths: &mut Vec<String>) -> Result<()> {
        let requests: Vec<_> =
            parents.iter().map(|path| read_request(ReadKind::Children, path)).collect();
        for (parent, response) in parents.iter().zip(self.source.read(&requests).await?) {
            match response {
                Response::Children(names, _) => {
                    let children = names.into_iter().map(|name| path::join(parent, &name));
                    paths.extend(children.filter(|path| self.index.covers(path)));
                }
                Response::Error(NO_NODE) => self.pass.differences += 1,
                other => bail!(read_failure(parent, Some(&other))),
            }
        }
        Ok(())
    }

    async fn remove(&mut self, paths: &[String]) -> Result<()> {
        for batch in batches(paths.to_vec(), |path| path.len() + OVERHEAD_BYTES) {
            self.target.import(batch, Vec::new()).await?;
        }
        self.deleted += paths.len();
        self.pass.differences += paths.len();
        Ok(())
    }

    fn report_status(&mut self, number: u32) {
        if self.reported_at.elapsed() >= self.reporter.status_interval() {
            self.reported_at = Instant::now();
            let PassCounts { read, differences, .. } = self.pass;
            self.reporter
                .status(&format!("pass {number}: {read} nodes read, {differences} copied"));
        }
    }
}

/// Fails if the ACL would not admit the same clients in the target. Digests are never printed.
pub(super) fn check_acl(path: &str, acl: &[AclEntry]) -> Result<(), Failure> {
    for identity in acl.iter().map(|entry| &entry.identity) {
        let Identity { scheme, id } = identity;
        if scheme == "digest" && id.ends_with(":x") {
            let message =
                format!("the source masks the digests in the ACL of {path:?}; {SUPER_USER_HINT}");
            return Err(Failure::new(FailureKind::Denied, message));
        }
        if !identity.is_valid() {
            let message = format!(
                "the ACL of {path:?} has a {scheme:?} entry that Synod does not support; replace \
                 it with a digest or x509 entry, which the source's super digest permits"
            );
            return Err(Failure::new(FailureKind::Failed, message));
        }
    }
    Ok(())
}

/// Combines a node's ACL with a later read of its data. Returns `None` if the node was deleted in
/// between, even if it exists again: the new node may have a stricter ACL.
pub(super) fn with_data(node: ImportedNode, response: Response) -> Result<Option<ImportedNode>> {
    match response {
        Response::Data(data, stat) if stat.czxid == node.stat.czxid => {
            // If the ACL has changed, its old version makes the next pass copy the node again.
            let stat = Stat { aversion: node.stat.aversion, ..stat };
            Ok(Some(ImportedNode { data, stat, ..node }))
        }
        Response::Data(..) | Response::Error(NO_NODE) => Ok(None),
        other => bail!(read_failure(&node.path, Some(&other))),
    }
}

/// Splits `items` into batches of at most [`BATCH_BYTES`], in order. A larger item is alone.
pub(super) fn batches<T>(items: Vec<T>, size_of: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut batches, mut bytes) = (Vec::<Vec<T>>::new(), 0);
    for item in items {
        let size = size_of(&item);
        bytes += size;
        match batches.last_mut() {
            Some(batch) if bytes <= BATCH_BYTES => batch.push(item),
            _ => {
                batches.push(vec![item]);
                bytes = size;
            }
        }
    }
    batches
}

fn node_bytes(node: &ImportedNode) -> usize {
    let acl: usize = node.acl.iter().map(|entry| entry.identity.id.len() + OVERHEAD_BYTES).sum();
    OVERHEAD_BYTES + node.path.len() + acl + usize::try_from(node.stat.data_length).unwrap_or(0)
}
