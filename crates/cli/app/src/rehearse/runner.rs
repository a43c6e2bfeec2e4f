//! Runs one seed: starts the app, injects faults under load, checks the result and stops the app.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use serde_json::Value;
use synod_agent::SuppliedEnvironment;
use synod_api::ApplyRequest;
use synod_cli_session::deadline::CommandDeadline;
use synod_client::AdminClient;
use synod_daemon::launch;
use synod_datadir::StoreChoice;
use synod_isolation::DataCopy;
use synod_isolation::sandbox::Sandbox;
use synod_jobs::ApplyParams;
use synod_operation::{FailureKind, Interrupts, kind_of};
use synod_rehearsal::app::LOAD;
use synod_rehearsal::app::drain::{DrainMonitor, DrainStatus};
use synod_rehearsal::app::exits::ExitMonitor;
use synod_rehearsal::app::files::{FileStamps, UserFiles};
use synod_rehearsal::app::killer::ProcessKiller;
use synod_rehearsal::app::proxy_routes::{ProxyRoutes, upstreams};
use synod_rehearsal::app::writes::ensure_no_outside_writes;
use synod_rehearsal::{
    FaultInjector, FaultPlan, FaultProxy, RecordedCall, RehearsalFinding, RehearsalReport,
};
use synod_spec::App;
use synod_task::Tasks;
use tokio::time::{Instant, sleep};

use super::load::{LoadOutcome, LoadSource};
use super::scratch_dir::ScratchDir;
use super::values::RehearsalValues;
use crate::app_watcher::{AppWatcher, WaitOutcome};
use crate::down::{FirstInterrupt, stop_app};
use crate::watchdog::Watchdog;

/// Instances stop after this long without a daemon.
const ORPHAN_AFTER_MS: u64 = 15_000;
/// The time that a killed daemon gets to restart automatically.
const DAEMON_RESTART_TIMEOUT: Duration = Duration::from_secs(10);
/// Applying the app is retried, because a fault may kill the daemon meanwhile.
const APPLY_RETRIES: u32 = 3;
/// The time that the app gets to become ready again after the faults stop.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Faults continue for up to this long after the load, to hit the sagas and deliveries still in
/// flight.
const FAULTS_AFTER_LOAD_MAX: Duration = Duration::from_secs(5);
/// The time that remaining connections get to close.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The poll interval for the daemon and for service ports, which cannot be watched without a
/// daemon.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The time to wait for a trace. The gateway exports its spans only once a second.
const TRACE_TIMEOUT: Duration = Duration::from_secs(3);
const TRACE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs seeds, and holds the configuration that they share.
pub(super) struct SeedRunner<'a> {
    pub(super) scratch: &'a ScratchDir,
    pub(super) copy: &'a DataCopy,
    pub(super) sandbox: Option<&'a Sandbox>,
    pub(super) app: &'a App,
    /// The real image store, if the app needs it.
    pub(super) images: Option<&'a Path>,
    pub(super) caller_env: &'a SuppliedEnvironment,
    pub(super) values: &'a RehearsalValues,
    /// The external resources that the app may use.
    pub(super) allow_list: &'a [String],
    pub(super) files: &'a UserFiles,
    pub(super) load: &'a LoadSource,
    pub(super) spared_targets: &'a BTreeSet<String>,
    pub(super) wait_timeout: Duration,
    pub(super) store: StoreChoice,
}

/// The running app of one seed.
pub(super) struct SeedRun<'a> {
    pub(super) runner: &'a SeedRunner<'a>,
    pub(super) client: AdminClient,
    pub(super) proxy_routes: ProxyRoutes,
    pub(super) watchdog: Watchdog,
    proxy: FaultProxy,
    exit_monitor: ExitMonitor,
    /// The state of the user's files before the app started.
    file_stamps: FileStamps,
}

/// The recorded calls, the findings, and a description of unfinished work.
type RunObservations = (Vec<RecordedCall>, Vec<RehearsalFinding>, Option<String>);

pub(super) struct SeedResult {
    pub(super) report: RehearsalReport,
    /// The trace of the most relevant call in the API's JSON form, if there are findings.
    pub(super) trace: Option<Value>,
    /// Describes the sagas and deliveries that did not finish and so were not checked.
    pub(super) unfinished: Option<String>,
}

impl SeedRunner<'_> {
    /// Runs one seed with the faults of `plan`. Returns `None` if interrupted.
    pub(super) async fn run_seed(
        &self,
        seed: u64,
        plan: FaultPlan,
        interrupts: &mut Interrupts,
    ) -> Result<Option<SeedResult>> {
        self.scratch.reset()?;
        match self.sandbox {
            Some(sandbox) => sandbox.reset(self.copy)?,
            None => self.copy.reset()?,
        }
        let file_stamps = self.files.scan();
        let (session, tasks) = (self.scratch.session(), Tasks::new());
        self.store.choose(&session.data_dir).await?;
        self.images
            .map_or(Ok(()), |images| synod_isolation::share_images(images, &session.data_dir))?;
        let (proxy, kill_requests) = FaultProxy::new(&tasks);
        let proxy_routes = ProxyRoutes::open(self.app, &proxy).await?;
        let watchdog = Watchdog::for_app(session, &self.app.name)?;
        if let Err(error) = launch::start_isolated(&session.data_dir).await {
            watchdog.disarm();
            return Err(error);
        }
        let client = session.data_dir.client();
        let exit_monitor = ExitMonitor::default();
        let run = SeedRun {
            runner: self,
            client,
            proxy,
            proxy_routes,
            exit_monitor,
            watchdog,
            file_stamps,
        };
        let killer = ProcessKiller::new(self.app, &run.client, &session.data_dir);
        let observed = tokio::select! {
            biased;
            never = killer.serve(kill_requests) => match never {},
            never = run.exit_monitor.follow(&run.client, &self.app.name) => match never {},
            observed = run.execute(plan, &killer, interrupts) => observed,
        };
        let to_report = |(calls, findings, unfinished): RunObservations| {
            (RehearsalReport::new(seed, calls, findings), unfinished)
        };
        let report = observed.map(|observed| observed.map(to_report));
        let completed = report.as_ref().ok().and_then(Option::as_ref);
        let trace_id = completed.and_then(|(report, _)| relevant_trace_id(report));
        // Stop the app even after an error.
        let stopped = run.shutdown(trace_id, interrupts).await;
        run.watchdog.disarm();
        // Ignore a timeout: any remaining connections belong to processes that have exited.
        let _ = tasks.shutdown(DRAIN_TIMEOUT).await;
        let report = report?;
        let trace = stopped?;
        let Some((report, unfinished)) = report else { return Ok(None) };
        // Check again, because some programs write on exit.
        self.files.ensure_unchanged(&run.file_stamps)?;
        Ok(Some(SeedResult { report, trace, unfinished }))
    }
}

impl SeedRun<'_> {
    async fn execute(
        &self,
        plan: FaultPlan,
        killer: &ProcessKiller<'_>,
        interrupts: &mut Interrupts,
    ) -> Result<Option<RunObservations>> {
        if !self.start(interrupts).await? {
            return Ok(None);
        }
        self.check_file_isolation().await?;
        self.exit_monitor.reset();
        self.proxy.start(FaultInjector::new(plan, self.runner.spared_targets.clone()));
        let mut findings = match self.run_load(interrupts).await? {
            LoadOutcome::Interrupted => return Ok(None),
            LoadOutcome::Passed => Vec::new(),
            LoadOutcome::Failed(finding) => vec![finding],
        };
        // Ignore errors while faults are active. The wait is repeated below.
        if let Ok(None) = self.wait_for_pending_work(FAULTS_AFTER_LOAD_MAX, interrupts).await {
            return Ok(None);
        }
        self.proxy.disable_faults();
        killer.disable();
        // Check again, because some programs open files on first use.
        self.wait_for_daemon().await?;
        self.check_file_isolation().await?;
        let mut unfinished = None;
        match self.wait_until_ready(RECOVERY_TIMEOUT, interrupts).await {
            Ok(true) => {
                let pending =
                    self.wait_for_pending_work(self.runner.wait_timeout, interrupts).await?;
                let Some(pending) = pending else { return Ok(None) };
                unfinished = pending.describe_unfinished();
                findings.extend(pending.findings);
            }
            Ok(false) => return Ok(None),
            Err(error) => {
                findings.push(RehearsalFinding::NotRecovered { message: format!("{error:#}") });
            }
        }
        findings.extend(self.exit_monitor.findings(&killer.killed()));
        Ok(Some((self.proxy.finish(), findings, unfinished)))
    }

    /// Starts the app and waits until it is ready. Returns `false` if interrupted.
    async fn start(&self, interrupts: &mut Interrupts) -> Result<bool> {
        self.apply(false).await?;
        let settled = self.wait_until_ready(self.runner.wait_timeout, interrupts);
        tokio::pin!(settled);
        tokio::select! {
            settled = &mut settled => settled,
            // Route calls during startup, because services may need each other to become ready.
            configured = self.configure_upstreams() => {
                configured?;
                settled.await
            }
        }
    }

    async fn check_file_isolation(&self) -> Result<()> {
        let SeedRunner { scratch, app, allow_list, files, .. } = self.runner;
        ensure_no_outside_writes(&self.client, app, scratch.path(), allow_list).await?;
        files.ensure_unchanged(&self.file_stamps)
    }

    /// Applies the app, with or without its load task.
    pub(super) async fn apply(&self, with_load: bool) -> Result<()> {
        let mut app = self.proxy_routes.rewrite_app(self.runner.app)?;
        match app.services.get_mut(LOAD) {
            // A failure of the load is a finding, so do not retry it.
            Some(load) if with_load => (load.restart.tries, load.schedule) = (Some(1), None),
            _ => drop(app.services.remove(LOAD)),
        }
        for service in app.services.values_mut() {
            // A seed must give the same instances at any load and time of day.
            (service.rollout, service.autoscale) = (None, None);
            service.schedule.iter_mut().for_each(|schedule| schedule.cron = None);
        }
        let apply = ApplyParams {
            app,
            builds: BTreeMap::new(),
            sources: BTreeMap::new(),
            orphan_after_ms: Some(ORPHAN_AFTER_MS),
            force: false,
            on_save: false,
            skip_canary: false,
        };
        let request = ApplyRequest {
            apply,
            caller_env: Some(self.runner.caller_env.clone()),
            configs: self.runner.values.configs.clone(),
            secrets: self.runner.values.secrets.clone(),
            author: None,
            message: None,
        };
        let mut retries_left = APPLY_RETRIES;
        loop {
            match self.client.apply_app(&request).await.map(drop) {
                Err(error) if retries_left > 0 && kind_of(&error) == FailureKind::Unreachable => {
                    retries_left -= 1;
                    self.wait_for_daemon().await?;
                }
                applied => return applied,
            }
        }
    }

    /// Passes the services' addresses to the fault proxy as soon as they are assigned.
    async fn configure_upstreams(&self) -> Result<()> {
        loop {
            if let Some(upstreams) = upstreams(self.runner.app, &self.client).await? {
                self.proxy.set_upstreams(upstreams);
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn wait_until_ready(
        &self,
        timeout: Duration,
        interrupts: &mut Interrupts,
    ) -> Result<bool> {
        self.wait_for_daemon().await?;
        let session = self.runner.scratch.session();
        let app = &self.runner.app.name;
        let mut watcher = AppWatcher::open(&self.client, app, session.terminal).await?;
        let hint = "the rehearsal stops the copy and leaves nothing running";
        let outcome =
            watcher.wait_until_settled(interrupts, CommandDeadline::new(timeout), hint).await?;
        Ok(outcome == WaitOutcome::Settled)
    }

    /// Waits for the app's sagas and deliveries to finish. Returns `None` if interrupted.
    async fn wait_for_pending_work(
        &self,
        timeout: Duration,
        interrupts: &mut Interrupts,
    ) -> Result<Option<DrainStatus>> {
        let SeedRunner { app, allow_list, .. } = self.runner;
        let wait_for_daemon = async || self.wait_for_daemon().await;
        DrainMonitor::wait(app, allow_list, &self.client, wait_for_daemon, timeout, interrupts)
            .await
    }

    pub(super) async fn wait_for_daemon(&self) -> Result<()> {
        let deadline = Instant::now() + DAEMON_RESTART_TIMEOUT;
        while !self.client.is_up().await {
            if Instant::now() > deadline {
                return launch::start_isolated(&self.runner.scratch.session().data_dir).await;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Stops the app and its daemon. Returns the trace whose id is `trace`, if given and found.
    async fn shutdown(
        &self,
        trace: Option<&str>,
        interrupts: &mut Interrupts,
    ) -> Result<Option<Value>> {
        let (session, app) = (self.runner.scratch.session(), &self.runner.app.name);
        self.wait_for_daemon().await?;
        let first_interrupt = FirstInterrupt::Kill;
        match stop_app(session, &self.client, app, interrupts, first_interrupt, None, None).await {
            // The app was never applied.
            Err(error) if kind_of(&error) == FailureKind::NotFound => {}
            // The app is down, but the daemon is still writing to its directory, which is removed
            // with the scratch directory.
            Err(error) if is_directory_not_empty(&error) => {}
            stopped => stopped?,
        }
        // Fetch the trace now, because services flush their spans on exit.
        let trace = match trace {
            Some(trace) => self.fetch_trace(trace).await,
            None => None,
        };
        launch::shutdown_if_idle(&self.client, &session.data_dir).await?;
        Ok(trace)
    }

    /// Polls for a trace until the gateway has exported it.
    async fn fetch_trace(&self, id: &str) -> Option<Value> {
        let deadline = Instant::now() + TRACE_TIMEOUT;
        loop {
            match self.client.show_trace_json(id).await {
                Ok(trace) => return Some(trace),
                Err(_) if Instant::now() > deadline => return None,
                Err(_) => sleep(TRACE_POLL_INTERVAL).await,
            }
        }
    }
}

fn is_directory_not_empty(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|io| io.kind() == ErrorKind::DirectoryNotEmpty)
}

/// Returns the trace id of the most relevant call, if there are findings.
fn relevant_trace_id(report: &RehearsalReport) -> Option<&str> {
    let call = report.most_relevant_call().filter(|_| !report.findings.is_empty())?;
    report.calls[call].trace.as_deref()
}
