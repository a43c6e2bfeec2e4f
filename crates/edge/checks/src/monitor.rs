//! Runs one check, and writes its results to the catalog.

use std::future::pending;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use synod_catalog::{CatalogChange, CatalogCheck, CatalogQuery, CheckStatus, Stored};
use synod_store::{Compare, CompareOp, KeyCheck, Revision};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::status::{ResultCounts, alias_result, truncate};
use crate::{AgentInfo, CheckDefinition, CheckKind, Checks, Probe, keys, probe};

const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Limits retries, and the writes of aliases that follow each other.
const ALIAS_WRITE_INTERVAL: Duration = Duration::from_millis(500);
/// The longest delay before the first probe of a check that is not passing.
const FIRST_PROBE_DELAY_MAX: Duration = Duration::from_secs(1);
/// A probe's output may differ every time, and each write wakes the service's watchers.
const OUTPUT_REFRESH_INTERVAL: Duration = Duration::from_secs(300);

pub(crate) struct Monitor {
    pub(crate) checks: Checks,
    /// The agent that runs the check. It differs from `node` after a takeover.
    pub(crate) agent: AgentInfo,
    pub(crate) node: String,
    pub(crate) id: String,
    pub(crate) definition: CheckDefinition,
    /// The revision at which the definition was last written.
    pub(crate) revision: watch::Receiver<Revision>,
}

impl Monitor {
    /// Runs until the sender of `revision` is dropped.
    pub(crate) async fn run(self) {
        let mut revision = self.revision.clone();
        let stopped = async { while revision.changed().await.is_ok() {} };
        tokio::select! {
            biased;
            () = stopped => {}
            () = self.check() => {}
        }
    }

    async fn check(&self) {
        while self.checks.catalog.sync().await.is_err() {
            sleep(RETRY_DELAY).await;
        }
        if self.definition.kind.is_machine_local() && !self.is_on_same_machine() {
            // The service may be healthy, so it stays registered.
            let output = format!(
                "The agent on node {} is lost, and only it can reach this check's address",
                self.node
            );
            while !self.report(self.revision(), CheckStatus::Critical, &output).await {
                sleep(RETRY_DELAY).await;
            }
            return;
        }
        let updates = async {
            match &self.definition.kind {
                CheckKind::Alias { node, service_id } => self.follow_alias(node, service_id).await,
                CheckKind::Probe(probe) => self.send_probes(probe).await,
                CheckKind::Ttl(ttl) => self.expire_ttl(*ttl).await,
            }
        };
        tokio::join!(updates, self.deregister_when_critical());
    }

    async fn send_probes(&self, probe: &Probe) {
        let status = || self.stored().map(|check| check.status).unwrap_or_default();
        // A random delay spreads the probes after a restart or a takeover.
        let spread = if status() == CheckStatus::Passing {
            probe.interval
        } else {
            FIRST_PROBE_DELAY_MAX.min(probe.interval)
        };
        sleep(spread / 1000 * (RandomState::new().hash_one(&self.id) % 1000) as u32).await;
        let mut counts = ResultCounts::default();
        let mut reported_at: Option<Instant> = None;
        loop {
            // Boxed, so that an idle check needs little memory.
            let (result, output) =
                Box::pin(probe::run(probe, self.definition.output_bytes_max)).await;
            let mut delay = probe.interval;
            if let Some(new) = counts.record(probe.thresholds, status(), result)
                && (new != status()
                    || reported_at.is_none_or(|at| at.elapsed() >= OUTPUT_REFRESH_INTERVAL))
            {
                reported_at = self.report(self.revision(), new, &output).await.then(Instant::now);
                if reported_at.is_none() {
                    delay = delay.min(RETRY_DELAY);
                }
            }
            sleep(delay).await;
        }
    }

    async fn expire_ttl(&self, ttl: Duration) {
        const EXPIRED: &str = "TTL expired";
        let mut updates = self.revision.clone();
        loop {
            let revision = *updates.borrow_and_update();
            let expire = async {
                sleep(ttl).await;
                let output = match self.stored().map(|check| check.value.output).unwrap_or_default()
                {
                    last if last.is_empty() => EXPIRED.into(),
                    last if last.starts_with(EXPIRED) => last,
                    last => format!("{EXPIRED} (last output before timeout follows): {last}"),
                };
                while !self.report(revision, CheckStatus::Critical, &output).await {
                    sleep(RETRY_DELAY).await;
                }
                pending::<()>().await;
            };
            tokio::select! {
                Ok(()) = updates.changed() => {}
                () = expire => {}
            }
        }
    }

    async fn follow_alias(&self, node: &str, service_id: &str) {
        let catalog = &self.checks.catalog;
        let node = if node.is_empty() { &self.node } else { node };
        let own_id = node.eq_ignore_ascii_case(&self.node).then_some(self.id.as_str());
        let mut watch = catalog.watch(CatalogQuery::Node(node.into()));
        loop {
            let (status, output) = alias_result(&catalog.view(), node, service_id, own_id);
            let output = truncate(&output, self.definition.output_bytes_max);
            if self.stored().is_some_and(|check| check.status == status && check.output == output) {
                watch.changed().await;
            } else {
                self.report(self.revision(), status, &output).await;
                sleep(ALIAS_WRITE_INTERVAL).await;
            }
        }
    }

    async fn deregister_when_critical(&self) {
        let Some(limit) = self.definition.deregister_after else { return };
        let mut critical_since = None;
        while let Some(check) = self.stored() {
            let mut watch =
                self.checks.catalog.watch(CatalogQuery::ServiceChecks(check.service_name.clone()));
            if self.stored().as_ref() != Some(&check) {
                continue;
            }
            if check.status != CheckStatus::Critical {
                critical_since = None;
                watch.changed().await;
                continue;
            }
            let remaining =
                limit.saturating_sub(critical_since.get_or_insert_with(Instant::now).elapsed());
            if timeout(remaining, watch.changed()).await.is_err() {
                let key = synod_catalog::keys::check(&self.node, &self.id);
                let unchanged = self.written_at(&key, Revision::new(check.modify_index));
                let change = CatalogChange::DeregisterService { id: check.service_id.clone() };
                if self.commit(self.revision(), &change, vec![unchanged]).await {
                    tracing::info!(
                        node = self.node,
                        service = check.service_id,
                        check = self.id,
                        "deregistered critical service"
                    );
                }
                // If the store was unavailable, the check could not report a recovery either.
                critical_since = None;
            }
        }
    }

    async fn report(&self, revision: Revision, status: CheckStatus, output: &str) -> bool {
        let output = truncate(output, self.definition.output_bytes_max);
        self.commit(
            revision,
            &CatalogChange::UpdateCheck { id: self.id.clone(), status, output },
            Vec::new(),
        )
        .await
    }

    /// Commits a change, unless the definition is newer than `revision` or the lost agent is back.
    /// Returns whether it is known to be committed. Repeating it is harmless.
    async fn commit(
        &self,
        revision: Revision,
        change: &CatalogChange,
        mut compares: Vec<Compare>,
    ) -> bool {
        compares.push(self.written_at(&keys::definition(&self.node, &self.id), revision));
        if self.is_takeover() {
            compares.push(self.checks.compare(&keys::agent(&self.node), KeyCheck::Absent));
        }
        let result = self
            .checks
            .catalog
            .apply_with(&self.node, change, &|_| Ok((compares.clone(), Vec::new())))
            .await;
        result.unwrap_or_else(|error| {
            tracing::warn!(node = self.node, check = self.id, %error, "failed to store check result");
            false
        })
    }

    fn written_at(&self, key: &str, revision: Revision) -> Compare {
        self.checks.compare(key, KeyCheck::ModRevision(CompareOp::Equal, revision))
    }

    fn revision(&self) -> Revision {
        *self.revision.borrow()
    }

    fn stored(&self) -> Option<Stored<CatalogCheck>> {
        self.checks.catalog.view().check(&self.node, &self.id).cloned()
    }

    fn is_takeover(&self) -> bool {
        !self.agent.node.eq_ignore_ascii_case(&self.node)
    }

    fn is_on_same_machine(&self) -> bool {
        let view = self.checks.catalog.view();
        !self.is_takeover()
            || view.node(&self.node).is_some_and(|node| node.address == self.agent.address)
    }
}
