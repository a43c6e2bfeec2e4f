//! One seed: the app is started, used and disturbed, judged and ended.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::time::Duration;

use anyhow::Result;
use serde_json::Value;
use synod_agent::SuppliedEnvironment;
use synod_api::ApplyRequest;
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
    FaultInjector, FaultPlan, FaultProxy, RecordedCall as Disturbed, RehearsalFinding,
    RehearsalReport,
};
use synod_spec::App;
use synod_task::Tasks;
use tokio::time::{Instant, sleep};

use super::load::{LoadOutcome, LoadSource};
use super::scratch_dir::ScratchDir;
use crate::app_watcher::{AppWatcher, WaitOutcome};
use crate::down::{FirstInterrupt, stop_app};
use crate::watchdog::Watchdog;

/// Instances end so long after a daemon that is gone for good.
const ORPHAN_AFTER_MS: u64 = 15_000;
/// How long the next daemon may take that follows a killed one.
const DAEMON_RESTART_TIMEOUT: Duration = Duration::from_secs(10);
/// As often a daemon may be killed while the app is applied.
const APPLY_RETRIES: u32 = 3;
/// How long an app may take to be itself again when nothing is done to it any more.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long faults go on after the load, for sagas and deliveries that it has left under way.
const FAULTS_AFTER_LOAD_MAX: Duration = Duration::from_secs(5);
/// How long what is left of connections may take to end.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// From one look for a daemon, or for services' ports, to the next: nobody tells of those while no daemon runs.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The gateway tells of requests once a second.
const TRACE_TIMEOUT: Duration = Duration::from_secs(3);
const TRACE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What all seeds have in common.
pub(super) struct SeedRunner<'a> {
    pub(super) scratch: &'a ScratchDir,
    pub(super) copy: &'a DataCopy,
    pub(super) sandbox: Option<&'a Sandbox>,
    pub(super) app: &'a App,
    pub(super) caller_env: &'a SuppliedEnvironment,
    /// What outside the app it may use.
    pub(super) allowed: &'a [String],
    pub(super) files: &'a UserFiles,
    pub(super) load: &'a LoadSource,
    pub(super) spared: &'a BTreeSet<String>,
    pub(super) wait: Duration,
    pub(super) store: StoreChoice,
}

/// The app of one seed.
pub(super) struct SeedRun<'a> {
    pub(super) runner: &'a SeedRunner<'a>,
    pub(super) client: AdminClient,
    pub(super) detours: ProxyRoutes,
    pub(super) watchdog: Watchdog,
    proxy: FaultProxy,
    exits: ExitMonitor,
    /// The user's files before the app started.
    stamps: FileStamps,
}

/// The calls, what is wrong, and what is still under way.
type RunObservations = (Vec<Disturbed>, Vec<RehearsalFinding>, Option<String>);

/// What a seed brought to light.
pub(super) struct SeedResult {
    pub(super) case: RehearsalReport,
    /// The trace of the call that tells most, as the API has it, if something is wrong.
    pub(super) trace: Option<Value>,
    /// The sagas and deliveries that had not ended and were not judged, in words.
    pub(super) unfinished: Option<String>,
}

impl SeedRunner<'_> {
    /// What the plan of a seed brings to light; `None` when the user ends it.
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
        let stamps = self.files.scan();
        let (session, tasks) = (self.scratch.session(), Tasks::new());
        self.store.choose(&session.data_dir).await?;
        let (proxy, kills) = FaultProxy::new(&tasks);
        let detours = ProxyRoutes::open(self.app, &proxy).await?;
        let watchdog = Watchdog::for_app(session, &self.app.name)?;
        if let Err(error) = launch::start_isolated(&session.data_dir).await {
            watchdog.disarm();
            return Err(error);
        }
        let client = AdminClient::new(&session.data_dir.socket());
        let exits = ExitMonitor::default();
        let run = SeedRun { runner: self, client, proxy, detours, exits, watchdog, stamps };
        let victims = ProcessKiller::new(self.app, &run.client, &session.data_dir);
        let observed = tokio::select! {
            biased;
            never = victims.serve(kills) => match never {},
            never = run.exits.follow(&run.client, &self.app.name) => match never {},
            observed = run.execute(plan, &victims, interrupts) => observed,
        };
        let to_case = |(calls, findings, unfinished): RunObservations| {
            (RehearsalReport::new(seed, calls, findings), unfinished)
        };
        let case = observed.map(|observed| observed.map(to_case));
        let completed = case.as_ref().ok().and_then(Option::as_ref);
        let trace_id = completed.and_then(|(case, _)| relevant_trace_id(case));
        // Whatever came of it, nothing stays running.
        let stopped = run.shutdown(trace_id, interrupts).await;
        run.watchdog.disarm();
        // Callers that still wait belong to processes that are gone.
        let _ = tasks.shutdown(DRAIN_TIMEOUT).await;
        let case = case?;
        let trace = stopped?;
        let Some((case, unfinished)) = case else { return Ok(None) };
        // Some write when they end.
        self.files.ensure_unchanged(&run.stamps)?;
        Ok(Some(SeedResult { case, trace, unfinished }))
    }
}

impl SeedRun<'_> {
    async fn execute(
        &self,
        plan: FaultPlan,
        victims: &ProcessKiller<'_>,
        interrupts: &mut Interrupts,
    ) -> Result<Option<RunObservations>> {
        if !self.start(interrupts).await? {
            return Ok(None);
        }
        self.check_file_isolation().await?;
        self.exits.reset();
        self.proxy.start(FaultInjector::new(plan, self.runner.spared.clone()));
        let mut findings = match self.run_load(interrupts).await? {
            LoadOutcome::Interrupted => return Ok(None),
            LoadOutcome::Passed => Vec::new(),
            LoadOutcome::Failed(finding) => vec![finding],
        };
        // What can't be asked in the storm is asked again after it.
        if let Ok(None) = self.wait_for_pending_work(FAULTS_AFTER_LOAD_MAX, interrupts).await {
            return Ok(None);
        }
        self.proxy.disable_faults();
        victims.disable();
        // Some open their files when they are used.
        self.wait_for_daemon().await?;
        self.check_file_isolation().await?;
        let mut unfinished = None;
        match self.wait_until_ready(RECOVERY_TIMEOUT, interrupts).await {
            Ok(true) => {
                let pending = self.wait_for_pending_work(self.runner.wait, interrupts).await?;
                let Some(pending) = pending else { return Ok(None) };
                unfinished = pending.describe_unfinished();
                findings.extend(pending.findings);
            }
            Ok(false) => return Ok(None),
            Err(error) => {
                findings.push(RehearsalFinding::NotRecovered { message: format!("{error:#}") })
            }
        }
        findings.extend(self.exits.findings(&victims.killed()));
        Ok(Some((self.proxy.finish(), findings, unfinished)))
    }

    /// Starts the app and waits until it is ready; false when the user ends it.
    async fn start(&self, interrupts: &mut Interrupts) -> Result<bool> {
        self.apply(false).await?;
        let settled = self.wait_until_ready(self.runner.wait, interrupts);
        tokio::pin!(settled);
        tokio::select! {
            settled = &mut settled => settled,
            // Services may need each other to become ready.
            configured = self.configure_upstreams() => {
                configured?;
                settled.await
            }
        }
    }

    async fn check_file_isolation(&self) -> Result<()> {
        let SeedRunner { scratch, app, allowed, files, .. } = self.runner;
        ensure_no_outside_writes(&self.client, &app.name, scratch.path(), allowed).await?;
        files.ensure_unchanged(&self.stamps)
    }

    /// Has the app run, with the task that uses it or without.
    pub(super) async fn apply(&self, with_load: bool) -> Result<()> {
        let mut app = self.detours.rewrite_app(self.runner.app)?;
        match app.services.get_mut(LOAD) {
            // Once it fails it has said that something is wrong.
            Some(load) if with_load => load.restart.tries = Some(1),
            _ => drop(app.services.remove(LOAD)),
        }
        let apply = ApplyParams {
            app,
            builds: BTreeMap::new(),
            sources: BTreeMap::new(),
            orphan_after_ms: Some(ORPHAN_AFTER_MS),
            force: false,
            on_save: false,
        };
        let request = ApplyRequest { apply, caller_env: Some(self.runner.caller_env.clone()) };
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

    /// Tells the intermediary where services are, as soon as they are somewhere.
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
        let hint = "the rehearsal ends it, and nothing stays running";
        let outcome = watcher.wait_until_settled(interrupts, timeout, hint).await?;
        Ok(outcome == WaitOutcome::Settled)
    }

    /// Waits for the app's sagas and deliveries to finish. Returns `None` if interrupted.
    async fn wait_for_pending_work(
        &self,
        timeout: Duration,
        interrupts: &mut Interrupts,
    ) -> Result<Option<DrainStatus>> {
        let SeedRunner { app, allowed, .. } = self.runner;
        let wait_for_daemon = async || self.wait_for_daemon().await;
        DrainMonitor::wait(app, allowed, &self.client, wait_for_daemon, timeout, interrupts).await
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

    /// Ends the app and what is behind it, and brings the trace that is wanted, if it is there.
    async fn shutdown(
        &self,
        trace: Option<&str>,
        interrupts: &mut Interrupts,
    ) -> Result<Option<Value>> {
        let (session, app) = (self.runner.scratch.session(), &self.runner.app.name);
        self.wait_for_daemon().await?;
        let first_interrupt = FirstInterrupt::Kill;
        match stop_app(session, &self.client, app, interrupts, first_interrupt, None, None).await {
            // It was never applied.
            Err(error) if kind_of(&error) == FailureKind::NotFound => {}
            // It is down, and the daemon still writes among its records, which go with the stage.
            Err(error) if is_directory_not_empty(&error) => {}
            stopped => stopped?,
        }
        // Services that tell of traces have told all when they end.
        let trace = match trace {
            Some(trace) => self.fetch_trace(trace).await,
            None => None,
        };
        launch::shutdown_if_idle(&self.client, &session.data_dir).await?;
        Ok(trace)
    }

    /// A trace as soon as the gateway has told of it.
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

/// The trace that shows what is wrong, if something is.
fn relevant_trace_id(case: &RehearsalReport) -> Option<&str> {
    let call = case.most_relevant_call().filter(|_| !case.findings.is_empty())?;
    case.calls[call].trace.as_deref()
}
