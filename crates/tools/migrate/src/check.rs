//! What must hold before a migration changes anything: that there are two clusters, and that the target can
//! take in what the source has.

use anyhow::Result;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_store::Revision;

use crate::copy::Pages;
use crate::side::Stop;
use crate::{AHEAD, Migration, is_ahead};

impl Migration<'_> {
    /// Refuses whatever would cost either side something that nobody gave up.
    pub(crate) async fn check(&self) -> Result<()> {
        let (source, target) = (&self.source, &self.target);
        if target.is_also(source).await? {
            let message = format!(
                "{source} and {target} lead to the same cluster, and nothing was changed; name the new one \
                 with --to"
            );
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        let there = target.count(&self.keys).await?;
        if there == 0 {
            return Ok(());
        }
        let message = if !self.options.replace {
            format!(
                "{target} holds {there} keys there already, and nothing was changed; with --replace they \
                 become what {source} has, and those that it lacks go. That is also how an interrupted \
                 migration goes on"
            )
        } else if source.count(&self.keys).await? == 0 {
            format!(
                "{source} holds no keys there and {target} holds {there}, and nothing was changed; if they \
                 are the right way round, delete those keys first"
            )
        } else {
            return Ok(());
        };
        Err(Failure::new(FailureKind::Conflict, message).into())
    }

    /// Sees to it that the target has room for what the source had at revision `at`, and that every key is
    /// written there at a revision that the source will not come to. Its own keys stay as they are.
    pub(crate) async fn prepare(&self, at: Revision) -> Result<(), Stop> {
        self.check_room(at).await?;
        if is_ahead(self.target.revision().await?, at) {
            return Ok(());
        }
        let moved = self.admin.skip_revisions(at.get() + AHEAD).await;
        moved.map_err(|error| {
            let target = &self.target;
            let message = format!(
                "{target} does not take in what another cluster has, and its keys are as they were: \
                 {error:#}. It has to be a Synod, and all its members of a release that can do so"
            );
            Stop::Failed(Failure::new(kind_of(&error), message).into())
        })
    }

    async fn check_room(&self, at: Revision) -> Result<(), Stop> {
        let Some(quota) = self.target.room().await?.quota else { return Ok(()) };
        if self.source.room().await?.used <= quota {
            return Ok(());
        }
        // Much of that may be history, which stays.
        let mut pages = Pages::new(&self.source, &self.keys, Some(at));
        let mut needed = 0;
        while let Some(kv) = pages.next().await? {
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
        Err(Stop::Failed(Failure::new(FailureKind::Conflict, message).into()))
    }
}
