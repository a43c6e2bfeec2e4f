//! Keeps the files of a running instance up to date, and notifies it of changes.
//!
//! [`Reloader::run`] is a future beside the probes in the instance's task. It writes files without
//! yielding, so nothing is written after it has been dropped.

mod plan;

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use synod_base::Backoff;
use synod_placement::Bindings;
use synod_shim::protocol::ShimRequest;
use synod_shim::{BlockingLink, InstanceDirectory, send_reload_signal};
use synod_spec::{FileSource, Reload, Service, TemplateSegment};
use synod_sys::process::Process;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::one_line::one_line;
use crate::probe::ProbeTarget;
use crate::values::{ResolvedValues, ValueDirectory, ValueSource, ValuesRecord};
use plan::{ReloadState, ReloadStep, plan};

const RETRY_BACKOFF: Backoff = Backoff::from_millis(250, 10_000);
/// The time for which failures are only retried, since a reported one fails the waiting command.
const REPORT_DELAY: Duration = Duration::from_millis(500);
/// A signal has no response, so a reload counts only once the instance has survived this long.
const SIGNAL_SETTLE_TIME: Duration = Duration::from_secs(1);
/// The time between checks for missing files. systemd clears a user's `/dev/shm` at logout.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which the wait for a starting instance is reported as an error.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// The part of an instance's status that the reloader sets.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReloadStatus {
    pub(crate) bindings: Bindings,
    pub(crate) error: Option<String>,
    /// The versions that `error` is about.
    pub(crate) failed: Bindings,
}

pub(crate) struct Reloader {
    pub(crate) source: Arc<dyn ValueSource>,
    pub(crate) directory: InstanceDirectory,
    pub(crate) service: Service,
    pub(crate) target: ProbeTarget,
    pub(crate) main_process: Option<Process>,
    /// The job's versions, or `None` while the instance is not current and keeps its own.
    pub(crate) wanted: watch::Receiver<Option<Bindings>>,
    /// Whether the instance has ever been ready. An instance that a change has made unready must
    /// still get the fix.
    pub(crate) was_ready: watch::Receiver<bool>,
    pub(crate) status: watch::Sender<ReloadStatus>,
}

impl Reloader {
    /// Follows the job's versions. Never returns.
    pub(crate) async fn run(self) {
        if self.service.config_names().is_empty() && self.service.secret_names().is_empty() {
            return pending().await;
        }
        let mut wanted = self.wanted.clone();
        let Ok(Some(mut record)) = self.directory.values::<ValuesRecord>() else {
            let error = "its values.json is missing or unreadable; restart the service";
            wanted.mark_changed();
            while wanted.changed().await.is_ok() {
                self.report_error(error, &wanted.borrow().clone().unwrap_or_default());
            }
            return pending().await;
        };
        loop {
            let bindings = wanted.borrow_and_update().clone();
            let bindings = bindings
                .filter(|wanted| !needs_restart(&self.service, &record.bindings, wanted))
                .unwrap_or_else(|| record.bindings.clone());
            self.report_bindings(&record);
            // A newer change cancels this one at any step, as a crash would.
            tokio::select! {
                biased;
                Ok(()) = wanted.changed() => {}
                never = self.maintain(&mut record, &bindings) => match never {},
            }
        }
    }

    /// Brings the instance to `wanted`, and again whenever its files vanish.
    async fn maintain(&self, record: &mut ValuesRecord, wanted: &Bindings) -> Infallible {
        loop {
            let (started, mut delay) = (Instant::now(), RETRY_BACKOFF.min);
            while let Err(error) = self.reload(record, wanted).await {
                if started.elapsed() >= REPORT_DELAY {
                    self.report_error(&error.to_string(), wanted);
                }
                sleep(delay).await;
                delay = RETRY_BACKOFF.after(delay);
                record.directory.iter().for_each(ValueDirectory::remove_old_generations);
            }
            self.report_bindings(record);
            let Some(directory) = &record.directory else { return pending().await };
            sleep(CHECK_INTERVAL).await;
            directory.remove_old_generations();
            while directory.is_intact(&self.service) {
                sleep(CHECK_INTERVAL).await;
            }
        }
    }

    async fn reload(&self, record: &mut ValuesRecord, wanted: &Bindings) -> io::Result<()> {
        let directory = record.directory.clone();
        let is_intact = directory.iter().all(|directory| directory.is_intact(&self.service));
        let (record_matches, is_reloading) = (record.bindings == *wanted, record.is_reloading);
        if is_intact && record_matches && !is_reloading {
            return Ok(());
        }
        let values =
            ResolvedValues::fetch(&*self.source, &self.target.app, &self.service, wanted).await?;
        let files_match =
            is_intact && directory.iter().all(|directory| directory.has_contents(&values));
        for step in plan(ReloadState { files_match, record_matches, is_reloading }) {
            match step {
                ReloadStep::MarkRecord => self.update(record, |next| next.is_reloading = true)?,
                ReloadStep::WriteFiles => directory.iter().try_for_each(|directory| {
                    directory.remove_old_generations();
                    directory.write(&values)
                })?,
                ReloadStep::Notify => self.notify().await?,
                ReloadStep::Commit => self.update(record, |next| {
                    (next.bindings, next.is_reloading) = (wanted.clone(), false);
                })?,
            }
        }
        Ok(())
    }

    /// Changes the record on disk, and only then in memory.
    fn update(
        &self,
        record: &mut ValuesRecord,
        change: impl FnOnce(&mut ValuesRecord),
    ) -> io::Result<()> {
        let mut next = record.clone();
        change(&mut next);
        self.directory.write_values(&next).map_err(|error| {
            let path = self.directory.path().display();
            io::Error::other(format!("failed to write to {path}: {error}"))
        })?;
        *record = next;
        Ok(())
    }

    async fn notify(&self) -> io::Result<()> {
        match &self.service.reload {
            Reload::Http { port, path } => {
                self.wait_until_ready().await?;
                self.target.post(port, path).await.map_err(io::Error::other)?;
                self.log(format!("updated its files and sent POST {path}"));
            }
            Reload::None | Reload::Roll => self.log("updated its files".to_owned()),
            Reload::Signal(name) => {
                self.wait_until_ready().await?;
                let main = self.main_process.ok_or_else(|| io::Error::other("it has exited"))?;
                let signal = name.clone();
                spawn_blocking(move || send_reload_signal(main, &signal)).await??;
                self.log(format!("updated its files and sent SIG{name}"));
                sleep(SIGNAL_SETTLE_TIME).await;
            }
        }
        Ok(())
    }

    async fn wait_until_ready(&self) -> io::Result<()> {
        let mut was_ready = self.was_ready.clone();
        let ready = timeout(READY_TIMEOUT, was_ready.wait_for(|was_ready| *was_ready)).await;
        ready.ok().and_then(Result::ok).map(drop).ok_or_else(|| {
            io::Error::other(
                "it cannot be notified before it has become ready; if it needs the new files to \
                 start, restart the service",
            )
        })
    }

    fn report_bindings(&self, record: &ValuesRecord) {
        self.status.send_replace(ReloadStatus {
            bindings: record.bindings.clone(),
            ..ReloadStatus::default()
        });
    }

    fn report_error(&self, error: &str, wanted: &Bindings) {
        let error = one_line(error);
        if self.status.borrow().error.is_none() {
            self.log(format!("reload failed: {error}"));
        }
        self.status
            .send_modify(|status| (status.error, status.failed) = (Some(error), wanted.clone()));
    }

    /// Adds a line to the instance's log, without waiting for its shim.
    fn log(&self, text: String) {
        let directory = self.directory.clone();
        let request = ShimRequest::Notice { text };
        spawn_blocking(move || drop(BlockingLink::connect(&directory, Some(request))));
    }
}

/// Returns whether a secret has changed that `service` takes only at its start. That happens to a
/// rollout's stable instances. They then keep all their values, because the store has dropped the
/// old secret, and files are written only as a whole set.
fn needs_restart(service: &Service, own: &Bindings, wanted: &Bindings) -> bool {
    let variables = service.env.values().flat_map(|template| &template.segments);
    let variables = variables.filter_map(|segment| match segment {
        TemplateSegment::Secret { name, previous } => Some((name, *previous)),
        _ => None,
    });
    let files = service.files.values().filter_map(|source| match source {
        FileSource::Secret { name, previous } if service.reload == Reload::Roll => {
            Some((name, *previous))
        }
        _ => None,
    });
    variables.chain(files).any(|(name, previous)| {
        let version = |bindings: &Bindings| {
            let binding = bindings.secrets.get(name)?;
            if previous { binding.previous } else { Some(binding.version) }
        };
        version(own) != version(wanted)
    })
}
