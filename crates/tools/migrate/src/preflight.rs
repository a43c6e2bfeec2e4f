//! Checks before a migration changes any key: the clusters must differ, and the source's data must
//! fit into the target.

use anyhow::Result;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_store::Revision;

use crate::client::MigrationError;
use crate::copy::KeyScanner;
use crate::{Migration, REVISION_OFFSET, is_ahead};

impl Migration<'_> {
    /// Rejects a migration that would destroy data without the operator's consent.
    pub(crate) async fn preflight(&self) -> Result<()> {
        let (source, target) = (&self.source, &self.target);
        if target.is_same_cluster(source).await? {
            let message = format!(
                "{source} and {target} are the same cluster, and nothing was changed; pass the \
                 new cluster with --to"
            );
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        let key_count = target.count(&self.keys).await?;
        if key_count == 0 {
            return Ok(());
        }
        let message = if !self.options.replace {
            format!(
                "{target} already has {key_count} keys in this range, and nothing was changed; \
                 pass --replace to overwrite them and to delete keys that {source} lacks. This \
                 also resumes an interrupted migration"
            )
        } else if source.count(&self.keys).await? == 0 {
            format!(
                "{source} has no keys in this range but {target} has {key_count}, and nothing \
                 was changed; if source and target are not swapped, delete those keys first"
            )
        } else {
            return Ok(());
        };
        Err(Failure::new(FailureKind::Conflict, message).into())
    }

    /// Checks the target's quota, and advances its revision beyond any that the source will reach.
    /// The target's keys are not changed.
    pub(crate) async fn prepare(&self, source_revision: Revision) -> Result<(), MigrationError> {
        self.check_quota(source_revision).await?;
        if is_ahead(self.target.revision().await?, source_revision) {
            return Ok(());
        }
        let result = self.admin.skip_revisions(source_revision.get() + REVISION_OFFSET).await;
        result.map_err(|error| {
            let target = &self.target;
            let message = format!(
                "failed to advance the revision of {target}, and its keys are unchanged: \
                 {error:#}. The target must be a Synod cluster whose members all support \
                 migration"
            );
            MigrationError::Failed(Failure::new(kind_of(&error), message).into())
        })
    }

    async fn check_quota(&self, source_revision: Revision) -> Result<(), MigrationError> {
        let Some(quota) = self.target.storage_usage().await?.quota else { return Ok(()) };
        if self.source.storage_usage().await?.used <= quota {
            return Ok(());
        }
        // The source's size includes history, which is not copied, so measure the live keys.
        let mut scanner = KeyScanner::new(&self.source, &self.keys, Some(source_revision));
        let mut needed_bytes = 0;
        while let Some(kv) = scanner.next().await? {
            needed_bytes += (kv.key.len() + kv.value.len()) as u64;
        }
        if needed_bytes <= quota {
            return Ok(());
        }
        let message = format!(
            "the keys of {} need {needed_bytes} bytes, but the quota of {} is {quota}; its keys are \
             unchanged. To raise the quota, run its members under the name etcd with \
             --quota-backend-bytes",
            self.source, self.target
        );
        Err(MigrationError::Failed(Failure::new(FailureKind::Conflict, message).into()))
    }
}
