//! What must hold before a migration changes anything: that there are two clusters, and that the target can
//! take in what the source has.

use anyhow::Result;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_store::Revision;

use crate::client::MigrationError;
use crate::copy::KeyScanner;
use crate::{Migration, REVISION_OFFSET, is_ahead};

impl Migration<'_> {
    /// Refuses whatever would cost either side something that nobody gave up.
    pub(crate) async fn preflight(&self) -> Result<()> {
        let (source, target) = (&self.source, &self.target);
        if target.is_same_cluster(source).await? {
            let message = format!(
                "{source} and {target} lead to the same cluster, and nothing was changed; name the new one \
                 with --to"
            );
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        let key_count = target.count(&self.keys).await?;
        if key_count == 0 {
            return Ok(());
        }
        let message = if !self.options.replace {
            format!(
                "{target} holds {key_count} keys there already, and nothing was changed; with --replace they \
                 become what {source} has, and those that it lacks go. That is also how an interrupted \
                 migration goes on"
            )
        } else if source.count(&self.keys).await? == 0 {
            format!(
                "{source} holds no keys there and {target} holds {key_count}, and nothing was changed; if they \
                 are the right way round, delete those keys first"
            )
        } else {
            return Ok(());
        };
        Err(Failure::new(FailureKind::Conflict, message).into())
    }

    /// Sees to it that the target has room for what the source had at revision `at`, and that every key is
    /// written there at a revision that the source will not come to. Its own keys stay as they are.
    pub(crate) async fn prepare(&self, source_revision: Revision) -> Result<(), MigrationError> {
        self.check_quota(source_revision).await?;
        if is_ahead(self.target.revision().await?, source_revision) {
            return Ok(());
        }
        let result = self.admin.skip_revisions(source_revision.get() + REVISION_OFFSET).await;
        result.map_err(|error| {
            let target = &self.target;
            let message = format!(
                "{target} does not take in what another cluster has, and its keys are as they were: \
                 {error:#}. It has to be a Synod, and all its members of a release that can do so"
            );
            MigrationError::Failed(Failure::new(kind_of(&error), message).into())
        })
    }

    async fn check_quota(&self, source_revision: Revision) -> Result<(), MigrationError> {
        let Some(quota) = self.target.storage_usage().await?.quota else { return Ok(()) };
        if self.source.storage_usage().await?.used <= quota {
            return Ok(());
        }
        // Much of that may be history, which stays.
        let mut scanner = KeyScanner::new(&self.source, &self.keys, Some(source_revision));
        let mut needed = 0;
        while let Some(kv) = scanner.next().await? {
            needed += (kv.key.len() + kv.value.len()) as u64;
        }
        if needed <= quota {
            return Ok(());
        }
        let message = format!(
            "the keys of {} take {needed} bytes, and {} may hold {quota}; its keys are as they were. \
             Called by the name etcd, its members hold more with --quota-backend-bytes",
            self.source, self.target
        );
        Err(MigrationError::Failed(Failure::new(FailureKind::Conflict, message).into()))
    }
}
