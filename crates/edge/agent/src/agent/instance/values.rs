//! Connects an instance's task to its configurations and secrets.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use synod_base::Backoff;
use synod_jobs::Assignment;
use synod_shim::protocol::ShimStatus;
use synod_spec::Service;
use synod_store::BoxFuture;
use tokio::time::sleep;

use super::InstanceTask;
use crate::one_line::one_line;
use crate::probe::ProbeTarget;
use crate::reload::{ReloadStatus, Reloader};
use crate::values::{ResolvedValues, ValueDirectory, ValuesRecord};

const FETCH_BACKOFF: Backoff = Backoff::from_millis(100, 2_000);

impl InstanceTask {
    /// Restores the `env` values that a worker's store redacts. Returns `None` if the start is
    /// cancelled.
    pub(super) async fn with_env(&mut self, assignment: &Assignment) -> Option<Assignment> {
        let (source, mut complete) = (self.context.values.clone(), assignment.clone());
        let (kept, mut delay) = (Arc::clone(&self.restart.env), FETCH_BACKOFF.min);
        loop {
            let fetched = tokio::select! {
                biased;
                fetched = kept.get_or_try_init(|| source.env(&assignment.job)) => fetched.cloned(),
                () = self.start_cancelled() => return None,
            };
            match fetched {
                Ok(None) => return Some(complete),
                Ok(Some(env)) => {
                    Arc::make_mut(&mut complete.job).spec.env = env;
                    return Some(complete);
                }
                Err(error) => {
                    self.wait_to_retry(&format!("cannot read `env`: {error}"), &mut delay).await?;
                }
            }
        }
    }

    /// Reports a failed fetch, and backs off. Returns `None` if the start is cancelled.
    pub(super) async fn wait_to_retry(&mut self, reason: &str, delay: &mut Duration) -> Option<()> {
        self.status.reason = Some(one_line(&format!("waiting to start: {reason}")));
        self.report_status();
        tokio::select! {
            biased;
            () = self.start_cancelled() => return None,
            // No event signals that the value has become readable.
            () = sleep(*delay) => *delay = FETCH_BACKOFF.after(*delay),
        }
        Some(())
    }

    /// Waits until the service's values can be read. Returns `None` if the start is cancelled.
    pub(super) async fn fetch_values(
        &mut self,
        assignment: &Assignment,
    ) -> Option<Arc<ResolvedValues>> {
        if let Some(values) = &*self.restart.values.borrow() {
            return Some(Arc::clone(values));
        }
        let (source, job) = (self.context.values.clone(), &assignment.job);
        let app = &assignment.instance.app;
        let mut delay = FETCH_BACKOFF.min;
        loop {
            // An unreadable secret may have been set again since the last attempt.
            let wanted = self.wanted_bindings.borrow().clone();
            let bindings = wanted.as_ref().unwrap_or(&job.bindings);
            let error = tokio::select! {
                biased;
                values = ResolvedValues::fetch(&*source, app, &job.spec, bindings) => match values {
                    Ok(values) => {
                        let values = Arc::new(values);
                        if self.restart.assignment.is_some() {
                            self.restart.values.send_replace(Some(Arc::clone(&values)));
                        }
                        return Some(values);
                    }
                    Err(error) => error,
                },
                () = self.start_cancelled() => return None,
            };
            self.wait_to_retry(&error.to_string(), &mut delay).await?;
        }
    }

    /// Returns a future that keeps the current values in memory, for a restart without servers.
    pub(super) fn prefetch_values(&self) -> BoxFuture<'static, ()> {
        let (source, kept) = (self.context.values.clone(), self.restart.values.clone());
        let (assignment, mut wanted) =
            (self.restart.assignment.clone(), self.wanted_bindings.clone());
        let env = Arc::clone(&self.restart.env);
        Box::pin(async move {
            let Some(Assignment { mut job, .. }) = assignment else { return };
            while env.get_or_try_init(|| source.env(&job)).await.is_err() {
                // No event announces that a server is back.
                sleep(FETCH_BACKOFF.max).await;
            }
            if let Some(Some(env)) = env.get() {
                Arc::make_mut(&mut job).spec.env.clone_from(env);
            }
            loop {
                let is_kept = |bindings: &_| {
                    kept.borrow().as_ref().is_some_and(|values| values.bindings == *bindings)
                };
                let missing = wanted.borrow_and_update().clone().filter(|wanted| !is_kept(wanted));
                if let Some(bindings) = missing {
                    match ResolvedValues::fetch(&*source, &job.app, &job.spec, &bindings).await {
                        Ok(values) => drop(kept.send_replace(Some(Arc::new(values)))),
                        // No event announces that a value is readable again.
                        Err(_) => sleep(FETCH_BACKOFF.max).await,
                    }
                } else if wanted.changed().await.is_err() {
                    return;
                }
            }
        })
    }

    /// Records the versions that the instance starts with, and writes its files and secrets.
    pub(super) fn write_values(
        &mut self,
        directory: Option<ValueDirectory>,
        values: &ResolvedValues,
    ) -> io::Result<()> {
        if values.bindings.is_empty() {
            return Ok(());
        }
        let bindings = values.bindings.clone();
        let record = ValuesRecord { directory, bindings, is_reloading: false };
        self.directory.create()?;
        self.directory.write_values(&record)?;
        self.status.bindings = record.bindings;
        record.directory.map_or(Ok(()), |directory| directory.write(values))
    }

    pub(super) fn reloader(
        &self,
        service: &Service,
        target: ProbeTarget,
        shim: &ShimStatus,
    ) -> Reloader {
        let bindings = self.status.bindings.clone();
        self.reload_status.send_replace(ReloadStatus { bindings, ..ReloadStatus::default() });
        Reloader {
            source: self.context.values.clone(),
            directory: self.directory.clone(),
            service: service.clone(),
            target,
            main_process: shim.process.map(Into::into),
            wanted: self.wanted_bindings.clone(),
            was_ready: self.was_ready.subscribe(),
            status: self.reload_status.clone(),
        }
    }
}
