//! Drives the lifecycle of one instance: launch, monitor and stop.

mod adopt;
mod data;
mod launch;
mod program;
mod restart;
mod singleton;
mod values;

use std::collections::BTreeMap;
use std::future::pending;
use std::net::Ipv4Addr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use synod_jobs::Assignment;
use synod_logs::LogReader;
use synod_placement::{Bindings, Exit, ExitCause, InstanceStatus, Phase};
use synod_shim::protocol::{ShimStatus, StopReason};
use synod_shim::{Adoption, ExitRecord, InstanceDirectory, ShimLink};
use synod_sys::clock::now_ms;
use synod_sys::directory_lock::DirectoryLock;
use synod_sys::process::Process;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::context::AgentContext;
use super::networks::NetworkMember;
use super::ports::PortReservation;
use super::registration::RegistryEntry;
use crate::applied_files::files_unchanged;
use crate::assignment_record::AssignmentRecord;
use crate::container;
use crate::one_line::one_line;
use crate::probe::{HealthState, PreviousHealth, ProbeTarget, Prober};
use crate::process_set::ProcessSet;
use crate::reload::ReloadStatus;
use crate::token::{InstanceToken, TokenOwner};
use crate::values::remove_values;

/// The status reason when the main process has exited and others remain.
const ORPHANS_REASON: &str = "its main process has exited; stopping its background processes";
/// The status reason of a healthy instance that is rebuilding.
const REBUILD_REASON: &str = "rebuilding in a new directory; takes over when it has caught up";
const STANDBY_REASON: &str = "on standby in case the new instance fails to start";
/// The time after which an unresponsive shim is reported in the status.
const SLOW_SHIM_THRESHOLD: Duration = Duration::from_millis(500);
/// The time beyond the grace period after which the shim is considered lost.
const SHIM_STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between attempts to kill orphaned processes.
const KILL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The desired state that an instance task follows. It only moves forward, except from `Standby`
/// back to `Run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DesiredMode {
    /// Rebuild a data directory, without getting requests.
    Rebuild,
    Run,
    /// Keep running without getting requests.
    Standby,
    /// Do not start, but run to completion if already started.
    Finish,
    Stop,
}

impl DesiredMode {
    /// Returns the mode that results from requesting `next`.
    pub(crate) fn transition_to(self, next: Self) -> Self {
        if (self, next) == (Self::Standby, Self::Run) { next } else { self.max(next) }
    }

    /// Returns the reason why a healthy instance gets no requests in this mode.
    fn standby_reason(self) -> Option<&'static str> {
        match self {
            Self::Rebuild => Some(REBUILD_REASON),
            Self::Standby => Some(STANDBY_REASON),
            Self::Finish | Self::Run | Self::Stop => None,
        }
    }
}

/// The task that drives one instance.
pub(crate) struct InstanceTask {
    context: Arc<AgentContext>,
    app: String,
    id: String,
    directory: InstanceDirectory,
    desired: watch::Receiver<DesiredMode>,
    status: InstanceStatus,
    /// The last status queued for writing.
    reported_status: Option<InstanceStatus>,
    /// The error that prevents writing the instance's log, if any.
    log_error: Option<String>,
    /// The instance's ports, reserved until it exits.
    ports: Option<PortReservation>,
    network: Option<NetworkMember>,
    /// The locks of its exclusive volumes, held until all its processes are gone.
    volume_locks: Vec<DirectoryLock>,
    /// Keeps the instance's API token valid from before its start until it exits.
    token: Option<InstanceToken>,
    /// The job's bindings, while the instance is current.
    wanted_bindings: watch::Receiver<Option<Bindings>>,
    /// Whether the instance has ever been ready, on standby or not.
    was_ready: watch::Sender<bool>,
    reload_status: watch::Sender<ReloadStatus>,
    restart: restart::RestartInputs,
    /// The uptime at which a singleton's first lease expires.
    lease_expiry: Option<Duration>,
    /// The newest assignment of a run.
    run_updates: watch::Receiver<Option<Assignment>>,
}

/// The reason `monitor` returned.
enum MonitorOutcome {
    /// The instance exited on its own.
    Exited(ExitRecord),
    /// The connection to the shim was lost.
    Disconnected,
    ProbeFailed(String),
    StopRequested,
}

impl InstanceTask {
    /// Returns the instance's name for messages, which may be shown to another app.
    fn name(&self) -> String {
        format!("{} of app {}", self.id, self.app)
    }

    pub(crate) fn new(
        context: Arc<AgentContext>,
        app: &str,
        id: &str,
        desired: watch::Receiver<DesiredMode>,
        wanted_bindings: watch::Receiver<Option<Bindings>>,
        run_updates: watch::Receiver<Option<Assignment>>,
        previous: Option<InstanceStatus>,
    ) -> Self {
        let initial = InstanceStatus {
            id: id.to_owned(),
            phase: Phase::Starting,
            ready: false,
            files_unchanged: false,
            has_private_ports: false,
            address: None,
            unenforced_limits: Vec::new(),
            pod: None,
            standby_address: None,
            reason: None,
            pid: None,
            ports: BTreeMap::new(),
            started_ms: None,
            ready_ms: None,
            exit: None,
            bindings: Bindings::default(),
            reload_error: None,
            failed_bindings: Bindings::default(),
        };
        Self {
            directory: InstanceDirectory::new(&context.data_dir, app, id),
            context,
            app: app.to_owned(),
            id: id.to_owned(),
            desired,
            status: previous.clone().unwrap_or(initial),
            reported_status: previous,
            log_error: None,
            ports: None,
            network: None,
            volume_locks: Vec::new(),
            token: None,
            wanted_bindings,
            was_ready: watch::Sender::default(),
            reload_status: watch::Sender::default(),
            restart: restart::RestartInputs::default(),
            lease_expiry: None,
            run_updates,
        }
    }

    /// Lets the instance call Synod's app API.
    fn register_token(&mut self, service: &str, created_ms: u64) {
        let (app, instance) = (self.app.clone(), self.id.clone());
        let owner = TokenOwner { app, service: service.to_owned(), instance };
        self.token = self.context.tokens.as_ref().map(|tokens| tokens.issue(owner, created_ms));
    }

    /// Adds a new instance to its app's network.
    pub(crate) fn join_network(&mut self, assignment: &Assignment) {
        let (networks, service) = (&self.context.networks, &assignment.job.spec);
        let address = service.has_private_network().then(|| networks.allocate()).flatten();
        let slot = assignment.instance.slot;
        self.network = Some(networks.join(&self.app, service, slot, address, &self.status));
        networks.set_app(&assignment.app);
    }

    fn virtual_address(&self) -> Option<Ipv4Addr> {
        self.network.as_ref()?.address
    }

    /// Starts a new instance and drives it until it exits.
    pub(crate) async fn run_new(mut self, mut assignment: Assignment) {
        match self.launch(&mut assignment).await {
            Ok((link, status, record)) => {
                if assignment.instance.restarts > 0 {
                    self.status.files_unchanged = files_unchanged(&assignment).await;
                }
                let entry = RegistryEntry::new(self.context.clone(), &record, false);
                self.supervise((link, status, record), entry, PreviousHealth::default()).await;
            }
            Err(exit) => self.finish(exit),
        }
    }

    /// Drives an instance with a connected shim until it exits.
    async fn run(
        &mut self,
        mut link: ShimLink,
        status: ShimStatus,
        record: &AssignmentRecord,
        entry: &mut RegistryEntry,
        previous: PreviousHealth,
    ) -> ExitRecord {
        let target = ProbeTarget {
            app: self.app.clone(),
            service: record.service.name.clone(),
            instance: self.id.clone(),
            directory: record.directory,
            ports: record.ports.clone(),
            address: record.address,
            shim_pid: status.shim.pid,
            started_ms: status.started_ms,
            logs: LogReader::new(&self.context.data_dir),
            data_dir: self.context.data_dir.clone(),
            mark: record.processes.mark.clone(),
            close_stdin: record.service.close_stdin,
            has_secrets: !record.service.secret_names().is_empty(),
        };
        let service = &record.service;
        let reloader = self.reloader(service, target.clone(), &status);
        let (prober, mut health) = Prober::new(
            service.kind,
            service.health.clone(),
            target,
            previous,
            &self.context.probes,
        );
        let prefetch = self.prefetch_values();
        let mut probing: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(async {
            tokio::join!(prober.run(), reloader.run(), prefetch);
        });
        self.status.ports.clone_from(&record.ports);
        self.status.has_private_ports = service.has_private_network();
        self.status.unenforced_limits.clone_from(&record.processes.unenforced_limits);
        self.status.started_ms = Some(status.started_ms);
        self.on_shim_status(&status);
        let mut exited = status.exit.clone();
        let mut stopping = status.stopping;
        let exit = loop {
            if let Some(exit) = exited.take() {
                break exit;
            }
            if stopping {
                break self.wait_for_exit(&mut link, record).await;
            }
            self.on_health(&health.borrow_and_update());
            let outcome = {
                let monitoring = self.monitor(&mut link, entry, &mut health);
                tokio::select! {
                    outcome = monitoring => outcome,
                    () = probing.as_mut() => unreachable!("probing never ends"),
                }
            };
            if matches!(outcome, MonitorOutcome::ProbeFailed(_) | MonitorOutcome::StopRequested) {
                // Cancel any probe or reload in flight. Its connection would keep a single-worker
                // server from finishing the requests being drained.
                probing = Box::pin(pending());
            }
            match outcome {
                MonitorOutcome::Exited(exit) => exited = Some(exit),
                MonitorOutcome::ProbeFailed(reason) => {
                    self.mark_unready();
                    self.status.reason = Some(reason.clone());
                    entry.sync(false).await;
                    self.stop(&mut link, StopReason::Probe(reason)).await;
                    stopping = true;
                }
                MonitorOutcome::StopRequested => {
                    self.mark_unready();
                    self.status.reason = None;
                    self.status.phase = Phase::Draining;
                    self.report_status();
                    entry.drain().await;
                    self.stop(&mut link, StopReason::Requested).await;
                    stopping = true;
                }
                MonitorOutcome::Disconnected => match self.adopt(entry).await {
                    Adoption::Running(new_link, status) => {
                        link = *new_link;
                        (exited, stopping) = (status.exit, status.stopping);
                    }
                    Adoption::Exited(exit) => {
                        // The shim may have died while children of the main process still ran.
                        self.kill_orphans(&record.processes).await;
                        exited = Some(exit);
                    }
                    Adoption::Lost => {
                        self.mark_unready();
                        entry.sync(false).await;
                        self.kill_orphans(&record.processes).await;
                        exited = Some(shim_lost_exit());
                    }
                },
            }
        };
        link.acknowledge_exit().await;
        exit
    }

    /// Reconnects to an existing shim. Until the shim responds, the instance keeps its last known
    /// status.
    async fn adopt(&mut self, entry: &mut RegistryEntry) -> Adoption {
        let directory = self.directory.clone();
        let mut adopted = pin!(ShimLink::adopt(&directory));
        if let Ok(adoption) = timeout(SLOW_SHIM_THRESHOLD, &mut adopted).await {
            return adoption;
        }
        let start_record = directory.start_record().ok().flatten();
        let is_running = start_record
            .is_some_and(|start_record| Process::from(start_record.instance).is_running());
        self.status.ready &= is_running;
        self.status.standby_address = self.status.standby_address.filter(|_| is_running);
        self.status.reason = Some("its shim is not responding yet".to_owned());
        entry.sync(self.status.ready).await;
        self.report_status();
        tokio::select! {
            biased;
            adoption = &mut adopted => return adoption,
            () = self.wait_for_mode(DesiredMode::Stop) => {}
        }
        // Give up on the shim eventually, because only this task can stop the instance.
        timeout(SHIM_STOP_TIMEOUT, adopted).await.unwrap_or(Adoption::Lost)
    }

    /// Monitors a running instance and reports status changes, until the caller has to act.
    async fn monitor(
        &mut self,
        link: &mut ShimLink,
        entry: &mut RegistryEntry,
        health: &mut watch::Receiver<HealthState>,
    ) -> MonitorOutcome {
        let mut lease = self.context.lease.subscribe();
        let mut reload_status = self.reload_status.subscribe();
        loop {
            if *self.desired.borrow_and_update() == DesiredMode::Stop {
                return MonitorOutcome::StopRequested;
            }
            entry.set_address(health.borrow().address);
            entry.sync(self.status.ready).await;
            let ReloadStatus { bindings, error, failed } =
                reload_status.borrow_and_update().clone();
            (self.status.bindings, self.status.reload_error) = (bindings, error);
            self.status.failed_bindings = failed;
            // Report only after registering, so that a ready instance is always reachable.
            self.report_status();
            tokio::select! {
                biased;
                status = link.next() => match status {
                    Some(ShimStatus { exit: Some(exit), .. }) => return MonitorOutcome::Exited(exit),
                    Some(status) => {
                        self.on_shim_status(&status);
                        self.on_health(&health.borrow());
                    }
                    None => return MonitorOutcome::Disconnected,
                },
                _ = self.desired.changed() => self.on_health(&health.borrow()),
                _ = health.changed() => {
                    let health = health.borrow_and_update().clone();
                    if let Some(reason) = health.fatal_failure {
                        return MonitorOutcome::ProbeFailed(reason);
                    }
                    self.on_health(&health);
                }
                _ = reload_status.changed() => {}
                _ = lease.changed() => {}
                () = entry.retry_due() => {}
            }
        }
    }

    fn on_shim_status(&mut self, status: &ShimStatus) {
        // Once the main process has exited, the remaining processes do not count as running.
        let is_stopping = status.stopping || status.process.is_none();
        self.status.phase = if is_stopping { Phase::Stopping } else { Phase::Running };
        self.status.pid = status.process.map(|process| process.pid);
        self.log_error = status.log_error.as_ref().map(|error| {
            let dropped = status.dropped_lines;
            format!("failed to write its log, {dropped} lines dropped: {error}")
        });
    }

    fn on_health(&mut self, health: &HealthState) {
        let is_running = self.status.phase == Phase::Running;
        let is_healthy = health.ready && is_running;
        let standby_reason = self.desired.borrow().standby_reason();
        self.status.ready = is_healthy && standby_reason.is_none();
        let default_address = self.virtual_address().unwrap_or(Ipv4Addr::LOCALHOST);
        let address = health.address.unwrap_or(default_address.into());
        let is_reported = self.virtual_address().is_some() || self.context.networks.is_in_cluster();
        self.status.address = is_reported.then_some(address);
        self.status.standby_address = (is_healthy && standby_reason.is_some()).then_some(address);
        if self.status.ready {
            self.status.ready_ms.get_or_insert_with(now_ms);
        }
        if is_healthy || self.status.ready_ms.is_some() {
            self.was_ready.send_replace(true);
        }
        let reason =
            if is_running { health.reason.clone() } else { Some(ORPHANS_REASON.to_owned()) };
        let reason =
            reason.or_else(|| self.status.standby_address.and(standby_reason).map(str::to_owned));
        self.status.reason = reason.or_else(|| self.log_error.clone());
    }

    fn mark_unready(&mut self) {
        (self.status.ready, self.status.standby_address) = (false, None);
    }

    /// Sends a stop request to the shim.
    async fn stop(&mut self, link: &mut ShimLink, reason: StopReason) {
        self.status.phase = Phase::Stopping;
        self.report_status();
        // `wait_for_exit` detects a lost shim.
        let _ = link.stop(reason).await;
    }

    /// Waits for the instance to exit after a stop request.
    async fn wait_for_exit(
        &mut self,
        link: &mut ShimLink,
        record: &AssignmentRecord,
    ) -> ExitRecord {
        let deadline = Instant::now() + record.service.stop.grace + SHIM_STOP_TIMEOUT;
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            match timeout(remaining, link.next()).await {
                Ok(Some(ShimStatus { exit: Some(exit), .. })) => return exit,
                Ok(Some(_)) => {}
                Ok(None) => match adopt_with_deadline(deadline, &self.directory).await {
                    Adoption::Running(new_link, status) => {
                        *link = *new_link;
                        match status.exit {
                            Some(exit) => return exit,
                            None => self.stop(link, StopReason::Requested).await,
                        }
                    }
                    Adoption::Exited(exit) => {
                        self.kill_orphans(&record.processes).await;
                        return exit;
                    }
                    Adoption::Lost => {
                        self.kill_orphans(&record.processes).await;
                        return ExitRecord { stop_requested: true, ..shim_lost_exit() };
                    }
                },
                Err(_) => {
                    tracing::warn!(
                        instance = self.id,
                        "the shim failed to stop the instance in time; killing both"
                    );
                    self.kill_orphans(&record.processes).await;
                    return ExitRecord { stop_requested: true, ..shim_lost_exit() };
                }
            }
        }
    }

    /// Kills the processes of an instance whose shim is gone. Retries until none is left, so that
    /// the slot's next instance never overlaps with them.
    async fn kill_orphans(&mut self, processes: &ProcessSet) {
        loop {
            let (processes, directory) = (processes.clone(), self.directory.clone());
            // This blocks for a few seconds at most, so `Tasks` need not track or cancel it.
            let kill =
                move || processes.kill_all(&directory).map(|()| container::clean_up(&directory));
            let result = tokio::task::spawn_blocking(kill).await;
            let Err(error) = result.unwrap_or_else(|error| Err(error.into())) else { return };
            let reason = Some(one_line(&error.to_string()));
            if self.status.reason != reason {
                tracing::error!(instance = self.id, %error, "failed to kill the instance's remaining processes");
            }
            self.mark_unready();
            self.status.phase = Phase::Stopping;
            self.status.reason = reason;
            self.report_status();
            sleep(KILL_RETRY_DELAY).await;
        }
    }

    fn classify_exit(&self, record: &AssignmentRecord, exit: ExitRecord) -> Exit {
        let succeeded = matches!(&exit.cause, ExitCause::Code(code)
            if record.service.restart.ok_exit.contains(code));
        let failure = !exit.stop_requested && !succeeded;
        Exit { failure, cause: exit.cause, at_ms: exit.at_ms, unobserved: false }
    }

    /// Reports the instance's exit.
    fn finish(&mut self, exit: Exit) {
        tracing::info!(instance = self.id, cause = ?exit.cause, "instance ended");
        remove_values(&self.directory);
        self.volume_locks.clear();
        self.mark_unready();
        self.status.phase = Phase::Exited;
        self.status.reason = None;
        self.status.reload_error = None;
        self.status.failed_bindings = Bindings::default();
        self.status.pid = None;
        self.status.exit = Some(exit);
        self.report_status();
    }

    /// Queues the status for writing if it has changed. The first reported exit is final, because a
    /// later one only reflects an earlier agent's cleanup.
    fn report_status(&mut self) {
        if self.status.address.is_none() {
            self.status.address = self.virtual_address().map(Into::into);
        }
        // Containers must see the change before dependents start or a stop signal is sent.
        self.network.iter().for_each(|network| network.update(&self.status));
        let has_exited =
            self.reported_status.as_ref().is_some_and(|reported| reported.phase == Phase::Exited);
        if !has_exited && self.reported_status.as_ref() != Some(&self.status) {
            self.reported_status = Some(self.status.clone());
            self.context.statuses.set(&self.app, self.status.clone());
        }
    }
}

/// Like [`ShimLink::adopt`], but treats the shim as lost at `deadline`.
async fn adopt_with_deadline(deadline: Instant, directory: &InstanceDirectory) -> Adoption {
    timeout_at(deadline, ShimLink::adopt(directory)).await.unwrap_or(Adoption::Lost)
}

fn shim_lost_exit() -> ExitRecord {
    ExitRecord { cause: ExitCause::ShimLost, stop_requested: false, at_ms: now_ms() }
}
