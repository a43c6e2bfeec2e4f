//! Copies the tree of a running ZooKeeper.
//!
//! ZooKeeper cannot read a tree at one zxid. The migration therefore walks the tree in *passes*, and
//! each pass writes only the nodes that differ. A pass without a difference shows that the target
//! equals the source as it was when that pass began. An interrupted copy is safe to repeat.
//!
//! Nodes keep their zxids, and the target's revision is advanced far beyond the source's. The zxids
//! that clients have seen, or use for fencing, thus stay below all new ones.

mod copy;
mod index;
mod source;
mod target;
#[cfg(test)]
mod tests;

use anyhow::{Result, bail};
use synod_datadir::access::ClusterAccess;
use synod_operation::{Failure, FailureKind, Interrupts, Reporter, kind_of};
use synod_znode::path;

use crate::MigrationOutcome;
use crate::client::parse_endpoints;
use copy::TreeCopy;
use index::TargetIndex;
use source::SourceClient;
use target::TargetTree;

/// One pass copies, one catches up, and one confirms. More would not help while clients write.
const PASSES_MAX: u32 = 3;

const RESUME_HINT: &str = "the copy is incomplete and the source is unchanged; to resume, run the \
     same command with --replace";

pub struct ZooKeeperMigration {
    /// The servers of the source, such as `zookeeper://10.0.0.1:2181,10.0.0.2:2181`.
    pub source: String,
    /// Its user is a `digest` identity.
    pub source_access: ClusterAccess,
    /// The native listeners of the target, such as `synod://10.0.0.1:7979`.
    pub target: String,
    pub target_access: ClusterAccess,
    /// The path of the subtree to copy, or empty for the whole tree.
    pub prefix: String,
    /// Overwrite and delete the target's nodes in the subtree where they differ from the source.
    pub replace: bool,
    /// The quota of the tree's keyspace, if the migration has to create it.
    pub quota_bytes: u64,
}

impl ZooKeeperMigration {
    pub async fn run(&self, reporter: &dyn Reporter) -> Result<MigrationOutcome> {
        let mut copy = self.prepare(reporter).await?;
        let mut interrupts = Interrupts::new()?;
        reporter.message(&format!("copying from {} to {}", self.source, self.target));
        let result = tokio::select! {
            result = converge(&mut copy) => Some(result),
            () = interrupts.next() => None,
        };
        reporter.clear_status();
        let Some(result) = result else {
            reporter.message(&format!("interrupted; {RESUME_HINT}"));
            return Ok(MigrationOutcome::Interrupted);
        };
        let is_equal = result
            .map_err(|error| Failure::new(kind_of(&error), format!("{error:#}; {RESUME_HINT}")))?;
        copy.report_summary();
        if !is_equal {
            reporter.message(
                "the source changed during the copy; stop its writers and run again with --replace",
            );
        }
        copy.source.close().await;
        Ok(MigrationOutcome::Complete)
    }

    /// Connects to both sides, and refuses a copy that would destroy data without consent.
    async fn prepare<'a>(&'a self, reporter: &'a dyn Reporter) -> Result<TreeCopy<'a>> {
        let root = subtree_root(&self.prefix)?;
        let servers = endpoints(&self.source, "zookeeper", "--source", &self.source_access)?;
        let members = endpoints(&self.target, "synod", "--to", &self.target_access)?;
        let mut source = SourceClient::connect(servers, &self.source_access).await?;
        let target = TargetTree::connect(members, &self.target_access, self.quota_bytes).await?;
        if target.has_session(source.session()).await? {
            let message = format!(
                "{} and {} are the same cluster, and nothing was changed; pass the new cluster \
                 with --to",
                self.source, self.target
            );
            bail!(Failure::new(FailureKind::Usage, message));
        }
        let is_source_empty = source.is_empty(root).await?;
        let mut index = TargetIndex::new(root);
        target.load(&mut index).await?;
        index.check_overwrite(self.replace, is_source_empty)?;
        Ok(TreeCopy::new(source, target, index, reporter))
    }
}

/// Returns whether the last pass found no difference.
async fn converge(copy: &mut TreeCopy<'_>) -> Result<bool> {
    copy.prepare_target().await?;
    for pass in 1..=PASSES_MAX {
        if copy.run_pass(pass).await? == 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

fn subtree_root(prefix: &str) -> Result<&str> {
    let root = if prefix.is_empty() { path::ROOT } else { prefix };
    if !path::is_valid(root) || root == path::CONFIG {
        let message = format!("invalid --prefix {prefix:?}; expected a node's path, such as /app");
        bail!(Failure::new(FailureKind::Usage, message));
    }
    Ok(root)
}

/// Returns the `host:port` addresses of a URL. `flag` starts the names of that side's TLS flags.
fn endpoints(url: &str, scheme: &str, flag: &str, access: &ClusterAccess) -> Result<Vec<String>> {
    let has_port = |address: &String| {
        address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
    };
    let tls = parse_endpoints(url, &format!("{scheme}s://"));
    if tls.is_some() && access.cacert.is_none() {
        let message = format!("{url}: pass its CA certificate with {flag}-cacert");
        bail!(Failure::new(FailureKind::Usage, message));
    }
    let addresses = tls.or_else(|| parse_endpoints(url, &format!("{scheme}://")));
    addresses.filter(|addresses| addresses.iter().all(has_port)).ok_or_else(|| {
        // The URL is not repeated, because it may contain a password.
        let expected = match scheme {
            "synod" => "--to must be the target's --listen-native address, as synod://HOST:PORT",
            _ => "the source must be zookeeper://HOST:PORT,...; for a chroot, use --prefix",
        };
        Failure::new(FailureKind::Usage, expected).into()
    })
}
