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

use super::load::{Ended, Load};
use super::stage::Stage;
use crate::down::{FirstInterrupt, stop_app};
use crate::follow::{Follow, Reached};
use crate::heir::Heir;

/// Instances end so long after a daemon that is gone for good.
const ORPHAN_AFTER_MS: u64 = 15_000;
/// How long the next daemon may take that follows a killed one.
const NEXT_DAEMON_MAX: Duration = Duration::from_secs(10);
/// As often a daemon may be killed while the app is applied.
const APPLY_AGAIN: u32 = 3;
/// How long an app may take to be itself again when nothing is done to it any more.
const RECOVERY_MAX: Duration = Duration::from_secs(60);
/// How long faults go on after the load, for sagas and deliveries that it has left under way.
const STORM_AFTER_LOAD_MAX: Duration = Duration::from_secs(5);
/// How long what is left of connections may take to end.
const CONNECTIONS_END_MAX: Duration = Duration::from_secs(1);
/// From one look for a daemon, or for services' ports, to the next: nobody tells of those while no daemon runs.
const LOOK: Duration = Duration::from_millis(10);

/// The gateway tells of requests once a second.
const TRACE_WITHIN: Duration = Duration::from_secs(3);
const LOOK_FOR_TRACE: Duration = Duration::from_millis(100);

/// What all seeds have in common.
pub(super) struct Performance<'a> {
    pub(super) stage: &'a Stage,
    pub(super) copy: &'a DataCopy,
    pub(super) sandbox: Option<&'a Sandbox>,
    pub(super) app: &'a App,
    pub(super) surroundings: &'a SuppliedEnvironment,
    /// What outside the app it may use.
    pub(super) allowed: &'a [String],
    pub(super) files: &'a UserFiles,
    pub(super) load: &'a Load,
    pub(super) spared: &'a BTreeSet<String>,
    pub(super) wait: Duration,
    pub(super) store: StoreChoice,
}

/// The app of one seed.
pub(super) struct Scene<'a> {
    pub(super) performance: &'a Performance<'a>,
    pub(super) client: AdminClient,
    pub(super) detours: ProxyRoutes,
    pub(super) heir: Heir,
    intermediary: FaultProxy,
    exits: ExitMonitor,
    /// The user's files before the app started.
    stamps: FileStamps,
}

/// The calls, what is wrong, and what is still under way.
type Seen = (Vec<Disturbed>, Vec<RehearsalFinding>, Option<String>);

/// What a seed brought to light.
pub(super) struct Played {
    pub(super) case: RehearsalReport,
    /// The trace of the call that tells most, as the API has it, if something is wrong.
    pub(super) trace: Option<Value>,
    /// The sagas and deliveries that had not ended and were not judged, in words.
    pub(super) open: Option<String>,
}

impl Performance<'_> {
    /// What the plan of a seed brings to light; `None` when the user ends it.
    pub(super) async fn of(
        &self,
        seed: u64,
        plan: FaultPlan,
        interrupts: &mut Interrupts,
    ) -> Result<Option<Played>> {
        self.stage.set()?;
        match self.sandbox {
            Some(sandbox) => sandbox.reset(self.copy)?,
            None => self.copy.reset()?,
        }
        let stamps = self.files.scan();
        let (session, tasks) = (self.stage.session(), Tasks::new());
        self.store.choose(&session.data_dir).await?;
        let (intermediary, kills) = FaultProxy::new(&tasks);
        let detours = ProxyRoutes::open(self.app, &intermediary).await?;
        let heir = Heir::appoint(session, &self.app.name)?;
        if let Err(error) = launch::start_isolated(&session.data_dir).await {
            heir.dismiss();
            return Err(error);
        }
        let client = AdminClient::new(&session.data_dir.socket());
        let exits = ExitMonitor::default();
        let scene = Scene { performance: self, client, intermediary, detours, exits, heir, stamps };
        let victims = ProcessKiller::new(self.app, &scene.client, &session.data_dir);
        let seen = tokio::select! {
            biased;
            never = victims.serve(kills) => match never {},
            never = scene.exits.follow(&scene.client, &self.app.name) => match never {},
            seen = scene.play(plan, &victims, interrupts) => seen,
        };
        let judge =
            |(calls, findings, open): Seen| (RehearsalReport::new(seed, calls, findings), open);
        let case = seen.map(|seen| seen.map(judge));
        let judged = case.as_ref().ok().and_then(Option::as_ref);
        let telling = judged.and_then(|(case, _)| telling_trace(case));
        // Whatever came of it, nothing stays running.
        let ended = scene.end(telling, interrupts).await;
        scene.heir.dismiss();
        // Callers that still wait belong to processes that are gone.
        let _ = tasks.shutdown(CONNECTIONS_END_MAX).await;
        let case = case?;
        let trace = ended?;
        let Some((case, open)) = case else { return Ok(None) };
        // Some write when they end.
        self.files.ensure_unchanged(&scene.stamps)?;
        Ok(Some(Played { case, trace, open }))
    }
}

impl Scene<'_> {
    async fn play(
        &self,
        plan: FaultPlan,
        victims: &ProcessKiller<'_>,
        interrupts: &mut Interrupts,
    ) -> Result<Option<Seen>> {
        if !self.start(interrupts).await? {
            return Ok(None);
        }
        self.refuse_own_files().await?;
        self.exits.reset();
        self.intermediary.start(FaultInjector::new(plan, self.performance.spared.clone()));
        let mut findings = match self.use_app(interrupts).await? {
            Ended::Interrupted => return Ok(None),
            Ended::Well => Vec::new(),
            Ended::Wrong(finding) => vec![finding],
        };
        // What can't be asked in the storm is asked again after it.
        if let Ok(None) = self.wait_for_pending_work(STORM_AFTER_LOAD_MAX, interrupts).await {
            return Ok(None);
        }
        self.intermediary.disable_faults();
        victims.disable();
        // Some open their files when they are used.
        self.wait_for_daemon().await?;
        self.refuse_own_files().await?;
        let mut open = None;
        match self.settle(RECOVERY_MAX, interrupts).await {
            Ok(true) => {
                let left = self.wait_for_pending_work(self.performance.wait, interrupts).await?;
                let Some(left) = left else { return Ok(None) };
                open = left.describe_unfinished();
                findings.extend(left.findings);
            }
            Ok(false) => return Ok(None),
            Err(error) => {
                findings.push(RehearsalFinding::NotRecovered { message: format!("{error:#}") })
            }
        }
        findings.extend(self.exits.findings(&victims.killed()));
        Ok(Some((self.intermediary.finish(), findings, open)))
    }

    /// Starts the app and waits until it is ready; false when the user ends it.
    async fn start(&self, interrupts: &mut Interrupts) -> Result<bool> {
        self.apply(false).await?;
        let settled = self.settle(self.performance.wait, interrupts);
        tokio::pin!(settled);
        tokio::select! {
            settled = &mut settled => settled,
            // Services may need each other to become ready.
            led = self.lead() => {
                led?;
                settled.await
            }
        }
    }

    async fn refuse_own_files(&self) -> Result<()> {
        let Performance { stage, app, allowed, files, .. } = self.performance;
        ensure_no_outside_writes(&self.client, &app.name, stage.path(), allowed).await?;
        files.ensure_unchanged(&self.stamps)
    }

    /// Has the app run, with the task that uses it or without.
    pub(super) async fn apply(&self, with_load: bool) -> Result<()> {
        let mut app = self.detours.rewrite_app(self.performance.app)?;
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
        let call = ApplyRequest { apply, caller_env: Some(self.performance.surroundings.clone()) };
        let mut again = APPLY_AGAIN;
        loop {
            match self.client.apply_app(&call).await.map(drop) {
                Err(error) if again > 0 && kind_of(&error) == FailureKind::Unreachable => {
                    again -= 1;
                    self.wait_for_daemon().await?;
                }
                applied => return applied,
            }
        }
    }

    /// Tells the intermediary where services are, as soon as they are somewhere.
    async fn lead(&self) -> Result<()> {
        loop {
            if let Some(upstreams) = upstreams(self.performance.app, &self.client).await? {
                self.intermediary.set_upstreams(upstreams);
                return Ok(());
            }
            sleep(LOOK).await;
        }
    }

    async fn settle(&self, patience: Duration, interrupts: &mut Interrupts) -> Result<bool> {
        self.wait_for_daemon().await?;
        let session = self.performance.stage.session();
        let app = &self.performance.app.name;
        let mut follow = Follow::open(&self.client, app, session.terminal).await?;
        let left = "the rehearsal ends it, and nothing stays running";
        let reached = follow.until_settled(interrupts, patience, left).await?;
        Ok(reached == Reached::Settled)
    }

    /// Waits for the app's sagas and deliveries to finish. Returns `None` if interrupted.
    async fn wait_for_pending_work(
        &self,
        timeout: Duration,
        interrupts: &mut Interrupts,
    ) -> Result<Option<DrainStatus>> {
        let Performance { app, allowed, .. } = self.performance;
        let wait_for_daemon = async || self.wait_for_daemon().await;
        DrainMonitor::wait(app, allowed, &self.client, wait_for_daemon, timeout, interrupts).await
    }

    pub(super) async fn wait_for_daemon(&self) -> Result<()> {
        let give_up = Instant::now() + NEXT_DAEMON_MAX;
        while !self.client.is_up().await {
            if Instant::now() > give_up {
                return launch::start_isolated(&self.performance.stage.session().data_dir).await;
            }
            sleep(LOOK).await;
        }
        Ok(())
    }

    /// Ends the app and what is behind it, and brings the trace that is wanted, if it is there.
    async fn end(&self, trace: Option<&str>, interrupts: &mut Interrupts) -> Result<Option<Value>> {
        let (session, app) = (self.performance.stage.session(), &self.performance.app.name);
        self.wait_for_daemon().await?;
        let first = FirstInterrupt::Kills;
        match stop_app(session, &self.client, app, interrupts, first, None, None).await {
            // It was never applied.
            Err(error) if kind_of(&error) == FailureKind::NotFound => {}
            // It is down, and the daemon still writes among its records, which go with the stage.
            Err(error) if is_not_empty(&error) => {}
            stopped => stopped?,
        }
        // Services that tell of traces have told all when they end.
        let trace = match trace {
            Some(trace) => self.trace(trace).await,
            None => None,
        };
        launch::shutdown_if_idle(&self.client, &session.data_dir).await?;
        Ok(trace)
    }

    /// A trace as soon as the gateway has told of it.
    async fn trace(&self, id: &str) -> Option<Value> {
        let give_up = Instant::now() + TRACE_WITHIN;
        loop {
            match self.client.show_trace_json(id).await {
                Ok(trace) => return Some(trace),
                Err(_) if Instant::now() > give_up => return None,
                Err(_) => sleep(LOOK_FOR_TRACE).await,
            }
        }
    }
}

fn is_not_empty(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|io| io.kind() == ErrorKind::DirectoryNotEmpty)
}

/// The trace that shows what is wrong, if something is.
fn telling_trace(case: &RehearsalReport) -> Option<&str> {
    let call = case.most_relevant_call().filter(|_| !case.findings.is_empty())?;
    case.calls[call].trace.as_deref()
}
