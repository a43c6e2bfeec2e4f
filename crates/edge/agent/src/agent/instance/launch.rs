//! Prepares and starts an assigned instance.

use std::collections::BTreeMap;
use std::future::pending;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_jobs::Assignment;
use synod_logs::slot_directory;
use synod_placement::{Exit, ExitCause};
use synod_shim::protocol::ShimStatus;
use synod_shim::{MARK_VARIABLE, ShimLink, ShimSpec};
use synod_spec::{FENCING_TOKEN_VARIABLE, Kind, Port, RUN_VARIABLE, Service};
use synod_sys::clock::now_ms;
use synod_sys::directory_lock::DirectoryLock;
use synod_sys::limit::initial_open_files;
use synod_sys::signal::Signal;
use synod_sys::user::SystemUser;
use tokio::time::{Instant, timeout_at};

use super::{DesiredMode, InstanceTask, shim_lost_exit};
use crate::agent::networks::NetworkMember;
use crate::assignment_record::AssignmentRecord;
use crate::caller_env::{EnvReference, SuppliedEnvironment, references};
use crate::container_spec::ContainerSpecBuilder;
use crate::environment::{EnvironmentBuilder, UnboundAddress};
use crate::one_line::one_line;
use crate::process_set::ProcessSet;
use crate::resolved_service::ResolvedService;
use crate::run_as::ServiceUser;
use crate::start_check::{InstanceStartError, find_program};
use crate::token::InstanceToken;
use crate::values::{FILES_VARIABLE, ResolvedValues, ValueDirectory};

/// The longest wait for addresses that are injected into every instance, but that the manifest does
/// not reference.
const OPTIONAL_ADDRESS_TIMEOUT: Duration = Duration::from_secs(1);
/// The same wait in a cluster, where the gateways of all nodes record their addresses at once.
const CLUSTER_ADDRESS_TIMEOUT: Duration = Duration::from_secs(15);

/// A started instance's shim connection, initial status and record.
pub(super) type LaunchedInstance = (ShimLink, ShimStatus, AssignmentRecord);

/// An instance with all references resolved, except that secrets are still placeholders.
struct PreparedInstance {
    record: AssignmentRecord,
    command: Vec<String>,
    environment: BTreeMap<String, String>,
    files: Option<ValueDirectory>,
    caller_env: Arc<SuppliedEnvironment>,
}

impl InstanceTask {
    /// Starts the instance. If it does not start, returns the exit to report.
    pub(super) async fn launch(
        &mut self,
        assignment: &mut Assignment,
    ) -> Result<LaunchedInstance, Exit> {
        loop {
            let launched = self.try_launch(assignment).await;
            if let Some(launched) = launched.map_err(|error| start_failed_exit(&error))? {
                return Ok(launched);
            }
            // No update replaces a run, and the old version's program and values may be gone.
            let update = self.run_updates.borrow_and_update().clone();
            let is_wanted = *self.desired.borrow() < DesiredMode::Finish;
            *assignment = update.filter(|_| is_wanted).ok_or_else(cancelled_exit)?;
            (self.restart, self.token, self.network) = Default::default();
            self.volume_locks.clear();
            self.join_network(assignment);
        }
    }

    /// Returns `None` if the start is cancelled.
    async fn try_launch(
        &mut self,
        assignment: &Assignment,
    ) -> Result<Option<LaunchedInstance>, InstanceStartError> {
        if *self.desired.borrow_and_update() >= DesiredMode::Finish {
            return Ok(None);
        }
        if !assignment.is_current() {
            // The job has changed, so the instance is about to be replaced.
            self.start_cancelled().await;
            return Ok(None);
        }
        let Some(assignment) = &self.with_env(assignment).await else { return Ok(None) };
        let Some(assignment) = &self.localize(assignment).await else { return Ok(None) };
        let resolved = ResolvedService::load(&self.context.data_dir, &assignment.job.spec).await?;
        let run_as = resolved.run_as.as_ref();
        let Some(data_lock) = self.lock_data_dir(assignment, run_as).await? else {
            return Ok(None);
        };
        let Some(()) = self.lock_volumes(assignment).await? else { return Ok(None) };
        let Some(values) = self.fetch_values(assignment).await else { return Ok(None) };
        self.register_token(&resolved.service.name, assignment.instance.created_ms);
        let prepared = self.prepare(assignment, &resolved, &values).await?;
        let Some(prepared) = prepared else { return Ok(None) };
        match self.start(assignment, &resolved, &prepared, &values, data_lock).await {
            Ok((link, status)) => Ok(Some((link, status, prepared.record))),
            Err(error) => {
                self.kill_orphans(&prepared.record.processes).await;
                Err(error)
            }
        }
    }

    /// Resolves the ports, command and environment, and writes the files. Returns `None` if the
    /// start is cancelled.
    async fn prepare(
        &mut self,
        assignment: &Assignment,
        resolved: &ResolvedService,
        values: &ResolvedValues,
    ) -> Result<Option<PreparedInstance>, InstanceStartError> {
        let service = &resolved.service;
        let Some(ports) = self.reserve_ports(service).await? else { return Ok(None) };
        let caller_env = self.context.environments.load(assignment.job.environment.as_ref());
        let caller_env = caller_env.map_err(InstanceStartError::EnvironmentUnreadable)?;
        let user = resolved.run_as.as_ref().map(|run_as| &run_as.user);
        let files = ValueDirectory::choose(&self.context.data_dir, service, resolved.credentials());
        let files = files.map_err(InstanceStartError::Values)?;
        let substituted = values.substitute(caller_env.substitute(service), files.as_ref());
        let substituted = substituted.map_err(InstanceStartError::Values)?;
        let mut inherited = resolved.image_variables();
        inherited.extend(caller_env.inherited(service));
        let Some((command, mut environment)) =
            self.resolve_command(assignment, &substituted, &inherited, &ports, user).await
        else {
            return Ok(None);
        };
        let Some(()) = self.acquire_lease(service).await else { return Ok(None) };
        environment.extend(number_variables(assignment));
        self.write_values(files.clone(), values).map_err(InstanceStartError::Values)?;
        if let Some(files) = files.as_ref().filter(|_| !service.files.is_empty()) {
            let path = files.files_in_instance().display().to_string();
            environment.insert(FILES_VARIABLE.to_owned(), path);
        }
        let processes = ProcessSet::plan().map_err(InstanceStartError::ProcessMark)?;
        environment.insert(MARK_VARIABLE.to_owned(), processes.mark.clone());
        let mut record = AssignmentRecord::new(assignment, ports, processes);
        record.address = self.virtual_address();
        record.service.dir.clone_from(&service.dir);
        let saved = self.directory.create().and_then(|()| self.directory.write_assignment(&record));
        saved.map_err(InstanceStartError::Shim)?;
        record.processes.create_cgroups(&service.resources);
        Ok(Some(PreparedInstance { record, command, environment, files, caller_env }))
    }

    fn shim_spec(
        &self,
        assignment: &Assignment,
        resolved: &ResolvedService,
        prepared: &PreparedInstance,
    ) -> Result<ShimSpec, InstanceStartError> {
        let ResolvedService { service, image, run_as } = resolved;
        let PreparedInstance { record, command, environment, files, caller_env } = prepared;
        let program = match image {
            // Only the runtime can search the image.
            Some(_) => PathBuf::new(),
            None => resolve_program(service, command, environment, run_as.as_ref())
                .map_err(|error| error.in_artifact_source(service))?,
        };
        let (data_dir, app) = (&self.context.data_dir, &assignment.app.app);
        let builder = ContainerSpecBuilder {
            data_dir,
            app,
            resolved,
            record,
            files: files.as_ref(),
            command,
            environment,
        };
        let container = service.container.as_ref().map(|container| builder.build(container));
        let signal = Signal::parse(&service.stop.signal).unwrap_or(Signal::TERM);
        let (logs, slot) = (&self.context.logs_dir, assignment.instance.slot);
        Ok(ShimSpec {
            instance: self.id.clone(),
            directory: self.directory.path().to_owned(),
            log_directory: slot_directory(logs, &self.app, &service.name, slot),
            log_limits: self.context.log_limits,
            program,
            args: command.clone(),
            environment: environment.clone(),
            working_directory: service.dir.clone(),
            cgroup: record.processes.cgroup.clone(),
            stop_signal: signal.get(),
            stop_grace_ms: millis(service.stop.grace),
            orphan_after_ms: assignment.app.orphan_after_ms,
            lease_expiry: self.lease_expiry,
            credentials: resolved.credentials().cloned().map(Into::into),
            // Some programs exit when stdin closes, such as watchers and servers with a prompt.
            open_input: service.kind == Kind::Service && !service.close_stdin,
            is_service: service.kind == Kind::Service,
            open_files: Some(caller_env.open_files.unwrap_or_else(initial_open_files)),
            umask: caller_env.umask,
            main_process_only: false,
            value_directory: files.as_ref().map(|files| files.path().to_owned()),
            limit_cgroups: record.processes.limit_cgroups.clone(),
            container: container.transpose()?,
        })
    }

    /// Reserves the ports. Waits while another instance holds a fixed one, as after a service is
    /// renamed. Returns `None` if the start is cancelled.
    async fn reserve_ports(
        &mut self,
        service: &Service,
    ) -> Result<Option<BTreeMap<String, u16>>, InstanceStartError> {
        if self.restart.ports.is_some() {
            return Ok(self.restart.ports.clone());
        }
        // A fixed port in a container's own namespace cannot collide with another.
        let is_private = |port: &Port| port.number.is_some() && service.has_private_network();
        let (private, requested): (Vec<_>, Vec<_>) =
            service.ports.iter().cloned().partition(is_private);
        let mut freed = self.context.ports.subscribe_to_releases();
        loop {
            freed.mark_unchanged();
            match self.context.ports.allocate(&self.name(), &requested) {
                Ok(reservation) => {
                    let mut numbers = reservation.numbers.clone();
                    numbers.extend(
                        private.into_iter().filter_map(|port| Some((port.name, port.number?))),
                    );
                    self.ports = Some(reservation);
                    return Ok(Some(numbers));
                }
                Err(error @ InstanceStartError::PortHeld { .. }) => {
                    self.status.reason = Some(error.to_string());
                    self.report_status();
                }
                Err(error) => return Err(error),
            }
            tokio::select! {
                biased;
                () = self.start_cancelled() => return Ok(None),
                _ = freed.changed() => {}
            }
        }
    }

    /// Returns the command and environment once all their addresses are bound, or `None` if the
    /// start is cancelled.
    async fn resolve_command(
        &mut self,
        assignment: &Assignment,
        service: &Service,
        inherited: &BTreeMap<String, String>,
        ports: &BTreeMap<String, u16>,
        user: Option<&SystemUser>,
    ) -> Option<(Vec<String>, BTreeMap<String, String>)> {
        let mut addresses = self.context.addresses.clone();
        let is_cluster = self.context.programs.is_some();
        let timeout = if is_cluster { CLUSTER_ADDRESS_TIMEOUT } else { OPTIONAL_ADDRESS_TIMEOUT };
        let optional_deadline = Instant::now() + timeout;
        let api_variables = self.token.as_ref().map(InstanceToken::environment).unwrap_or_default();
        loop {
            let address_book = addresses.borrow_and_update().clone();
            let builder = EnvironmentBuilder {
                app: &assignment.app.app,
                service,
                instance: &self.id,
                slot: assignment.instance.slot,
                directory: assignment.instance.directory,
                ports,
                addresses: &address_book,
                user,
                inherited,
                api_variables: &api_variables,
            };
            let command = builder.command();
            let environment = builder.environment();
            let (missing, deadline) = match (command, environment, builder.first_unbound_address())
            {
                (Ok(command), Ok(environment), None) => return Some((command, environment)),
                (Ok(command), Ok(environment), Some(_)) if Instant::now() >= optional_deadline => {
                    return Some((command, environment));
                }
                (Ok(_), Ok(_), Some(missing)) => (missing, Some(optional_deadline)),
                (Err(missing), ..) | (_, Err(missing), _) => (missing, None),
            };
            self.report_waiting(&missing);
            let changed = async {
                match deadline {
                    Some(deadline) => drop(timeout_at(deadline, addresses.changed()).await),
                    None => drop(addresses.changed().await),
                }
            };
            tokio::select! {
                biased;
                () = self.start_cancelled() => return None,
                () = changed => {}
            }
        }
    }

    fn report_waiting(&mut self, missing: &UnboundAddress) {
        self.status.reason = Some(missing.to_string());
        self.report_status();
    }

    async fn start(
        &mut self,
        assignment: &Assignment,
        resolved: &ResolvedService,
        prepared: &PreparedInstance,
        values: &ResolvedValues,
        data_lock: Option<DirectoryLock>,
    ) -> Result<(ShimLink, ShimStatus), InstanceStartError> {
        self.status.reason = None;
        // Write the records even if the program is missing, so that `synod env` can show the PATH
        // that was searched.
        let written = self.write_records(prepared);
        let mut spec = self.shim_spec(assignment, resolved, prepared)?;
        written.map_err(InstanceStartError::Shim)?;
        if assignment.instance.run.is_some() {
            // Until its status is stored, only this record prevents a second start after a reboot.
            self.directory.sync_assignment().map_err(InstanceStartError::Shim)?;
        }
        let flushed = self.network.as_ref().map_or(Ok(()), NetworkMember::flush);
        flushed.map_err(InstanceStartError::NetworkTable)?;
        values.secret_texts().fill(&mut spec.environment);
        let mark = &prepared.record.processes.mark;
        let started = self.context.shim_launcher.start(&spec, mark, data_lock).await;
        started.map_err(InstanceStartError::Shim)
    }

    fn write_records(&self, prepared: &PreparedInstance) -> std::io::Result<()> {
        let PreparedInstance { record, environment, caller_env, .. } = prepared;
        self.directory.create()?;
        self.directory.write_assignment(record)?;
        self.directory.write_environment(environment)?;
        // Save the referenced values, so that `SecretMask` can hide them in probe output. The saved
        // environment is not enough: a value may be only a part of a variable or of an argument.
        let values: BTreeMap<_, _> = references(&record.service)
            .filter_map(|reference| {
                Some((
                    reference.name,
                    caller_env.value(EnvReference { default: None, ..reference })?,
                ))
            })
            .collect();
        if values.is_empty() { Ok(()) } else { self.directory.write_references(&values) }
    }

    /// Waits until the instance should no longer start, or the job of a run has changed.
    pub(super) async fn start_cancelled(&mut self) {
        let mut run_updates = self.run_updates.clone();
        tokio::select! {
            () = self.wait_for_mode(DesiredMode::Finish) => {}
            Ok(()) = run_updates.changed() => {}
        }
    }

    pub(super) async fn wait_for_mode(&mut self, mode: DesiredMode) {
        if self.desired.wait_for(|desired| *desired >= mode).await.is_err() {
            // The agent is shutting down and will cancel this task.
            pending::<()>().await;
        }
    }
}

/// Returns the variables with a run's number and a singleton's fencing token.
fn number_variables(assignment: &Assignment) -> impl Iterator<Item = (String, String)> {
    let token = assignment.job.spec.singleton.then(|| assignment.instance.serial());
    [(FENCING_TOKEN_VARIABLE, token), (RUN_VARIABLE, assignment.instance.run)]
        .into_iter()
        .filter_map(|(name, number)| Some((name.to_owned(), number?.to_string())))
}

/// Finds the executable and checks that the instance's user can reach it.
fn resolve_program(
    service: &Service,
    command: &[String],
    environment: &BTreeMap<String, String>,
    run_as: Option<&ServiceUser>,
) -> Result<PathBuf, InstanceStartError> {
    let program = command.first().map(String::as_str).unwrap_or_default();
    let path = environment.get("PATH").map(|path| match run_as {
        Some(run_as) => run_as.accessible_path(path),
        None => path.clone(),
    });
    let redact = |error: InstanceStartError| error.redact(&service.run);
    let program = find_program(program, &service.dir, path.as_deref()).map_err(redact)?;
    // A sandbox mounts `dir` below other parents.
    if let Some(run_as) = run_as.filter(|_| service.container.is_none()) {
        run_as.check_access(&service.dir)?;
        run_as.check_access(program.parent().unwrap_or(&program)).map_err(redact)?;
    }
    Ok(program)
}

fn start_failed_exit(error: &impl std::fmt::Display) -> Exit {
    let reason = one_line(&error.to_string());
    Exit {
        cause: ExitCause::StartFailed(reason),
        failure: true,
        at_ms: now_ms(),
        unobserved: false,
    }
}

/// Returns the exit of an instance that was stopped before it started.
fn cancelled_exit() -> Exit {
    let cause = ExitCause::StartFailed("it was stopped before it was started".into());
    Exit { cause, failure: false, at_ms: shim_lost_exit().at_ms, unobserved: false }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
