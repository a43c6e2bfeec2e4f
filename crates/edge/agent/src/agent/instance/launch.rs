//! From an assignment to a running process.

use std::collections::BTreeMap;
use std::future::pending;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_jobs::Assignment;
use synod_logs::slot_directory;
use synod_placement::{Exit, ExitCause};
use synod_shim::protocol::ShimStatus;
use synod_shim::{MARK, ShimLink, ShimSpec};
use synod_spec::{Kind, Port, Service};
use synod_sys::clock::now_ms;
use synod_sys::directory_lock::DirectoryLock;
use synod_sys::limit::initial_open_files;
use synod_sys::signal::Signal;
use synod_sys::user::SystemUser;
use tokio::time::{Instant, timeout_at};

use super::{InstanceTask, Wanted, lost};
use crate::assignment_record::AssignmentRecord;
use crate::environment::{Missing, Surroundings};
use crate::one_line::one_line;
use crate::pass::Pass;
use crate::remains::Remains;
use crate::run_as::RunAs;
use crate::start_check::{StartError, find_program};
use crate::surroundings::{CallerEnvironment, Reference, references};

/// How long a start waits for addresses that nothing refers to but every instance is told.
const ADDRESSES_MAX: Duration = Duration::from_secs(1);

/// A running instance: its shim, how it stood first, and the record of it.
pub(super) type Launched = (ShimLink, ShimStatus, AssignmentRecord);

impl InstanceTask {
    /// Starts the instance, or says how it ended without.
    pub(super) async fn launch(&mut self, assignment: &Assignment) -> Result<Launched, Exit> {
        if *self.wanted.borrow_and_update() >= Wanted::Finish {
            return Err(not_started());
        }
        if !assignment.is_current() {
            // It is about to be replaced; its job is no longer what it was made for.
            self.until_unwanted().await;
            return Err(not_started());
        }
        let service = &assignment.job.spec;
        let run_as = match &service.user {
            Some(name) => Some(RunAs::find(name).await.map_err(|error| failed(&error))?),
            None => None,
        };
        let owned = self.own_data(assignment, run_as.as_ref()).await;
        let Some(data) = owned.map_err(|error| failed(&error))? else {
            return Err(not_started());
        };
        self.admit(&service.name, assignment.instance.created_ms);
        let prepared = self.prepare(assignment, run_as.as_ref()).await;
        let Some((spec, record, caller)) = prepared.map_err(|error| failed(&error))? else {
            return Err(not_started());
        };
        let started = self.start(&spec, &record, &caller, data).await;
        match started {
            Ok((link, status)) => Ok((link, status, record)),
            Err(error) => {
                self.clear(&record.remains).await;
                Err(failed(&error))
            }
        }
    }

    /// Finds and fills in all that the start needs. `None` when it is not wanted any more.
    async fn prepare(
        &mut self,
        assignment: &Assignment,
        run_as: Option<&RunAs>,
    ) -> Result<Option<(ShimSpec, AssignmentRecord, Arc<CallerEnvironment>)>, StartError> {
        let service = &assignment.job.spec;
        let Some(ports) = self.take_ports(&service.ports).await? else { return Ok(None) };
        let around = self.context.surroundings.of(assignment.job.environment.as_ref());
        let around = around.map_err(StartError::NoSurroundings)?;
        let user = run_as.map(|run_as| &run_as.user);
        let Some((command, mut environment)) =
            self.surroundings(assignment, &around, &ports, user).await
        else {
            return Ok(None);
        };
        let remains = Remains::prepare().map_err(StartError::NoPort)?;
        let record = AssignmentRecord::new(assignment, ports, remains);
        environment.insert(MARK.to_owned(), record.remains.mark.clone());
        let program = match find(service, &command, &environment, run_as) {
            Ok(program) => program,
            Err(error) => {
                // `synod env` shows in what it was looked for.
                if let Err(error) = self.write_records(&record, &environment) {
                    tracing::warn!(instance = self.id, %error, "how it was to start is not kept");
                }
                self.clear(&record.remains).await;
                return Err(error);
            }
        };
        let signal = Signal::parse(&service.stop.signal).unwrap_or(Signal::TERM);
        let (logs, slot) = (&self.context.logs, assignment.instance.slot);
        let spec = ShimSpec {
            instance: self.id.clone(),
            directory: self.directory.path().to_owned(),
            log_directory: slot_directory(logs, &self.app, &service.name, slot),
            log_limits: self.context.log_limits,
            program,
            args: command,
            environment,
            working_directory: service.dir.clone(),
            cgroup: record.remains.cgroup.clone(),
            stop_signal: signal.get(),
            stop_grace_ms: millis(service.stop.grace),
            orphan_after_ms: assignment.app.orphan_after_ms,
            credentials: run_as.and_then(RunAs::credentials).cloned().map(Into::into),
            // Some programs end with their input: watchers, and servers with a prompt.
            open_input: service.kind == Kind::Service && !service.close_stdin,
            is_service: service.kind == Kind::Service,
            open_files: Some(around.open_files.unwrap_or_else(initial_open_files)),
            umask: around.umask,
            is_alone: false,
        };
        Ok(Some((spec, record, around)))
    }

    /// Chooses the ports. Waits while another instance has a fixed one, as after a service was renamed. `None`
    /// when the instance is not wanted any more.
    async fn take_ports(
        &mut self,
        wanted: &[Port],
    ) -> Result<Option<BTreeMap<String, u16>>, StartError> {
        let mut freed = self.context.ports.freed();
        loop {
            freed.mark_unchanged();
            match self.context.ports.choose(&self.name(), wanted) {
                Ok(held) => {
                    let numbers = held.numbers.clone();
                    self.ports = Some(held);
                    return Ok(Some(numbers));
                }
                Err(error @ StartError::PortHeld { .. }) => {
                    self.status.reason = Some(error.to_string());
                    self.tell();
                }
                Err(error) => return Err(error),
            }
            tokio::select! {
                biased;
                () = self.until_unwanted() => return Ok(None),
                _ = freed.changed() => {}
            }
        }
    }

    /// The command and environment, once every address in them is there. `None` when the instance
    /// is not wanted any more.
    async fn surroundings(
        &mut self,
        assignment: &Assignment,
        around: &CallerEnvironment,
        ports: &BTreeMap<String, u16>,
        user: Option<&SystemUser>,
    ) -> Option<(Vec<String>, BTreeMap<String, String>)> {
        let mut addresses = self.context.addresses.clone();
        let told_by = Instant::now() + ADDRESSES_MAX;
        let service = around.fill(&assignment.job.spec);
        let inherited = around.inherited(&service.name);
        let pass = self.pass.as_ref().map(Pass::environment).unwrap_or_default();
        loop {
            let book = addresses.borrow_and_update().clone();
            let surroundings = Surroundings {
                app: &assignment.app.app,
                service: &service,
                instance: &self.id,
                slot: assignment.instance.slot,
                directory: assignment.instance.directory,
                ports,
                addresses: &book,
                user,
                inherited: &inherited,
                pass: &pass,
            };
            let command = surroundings.command();
            let environment = surroundings.environment();
            let (missing, until) = match (command, environment, surroundings.unbound()) {
                (Ok(command), Ok(environment), None) => return Some((command, environment)),
                (Ok(command), Ok(environment), Some(_)) if Instant::now() >= told_by => {
                    return Some((command, environment));
                }
                (Ok(_), Ok(_), Some(missing)) => (missing, Some(told_by)),
                (Err(missing), ..) | (_, Err(missing), _) => (missing, None),
            };
            self.wait_for(&missing);
            let changed = async {
                match until {
                    Some(until) => drop(timeout_at(until, addresses.changed()).await),
                    None => drop(addresses.changed().await),
                }
            };
            tokio::select! {
                biased;
                () = self.until_unwanted() => return None,
                () = changed => {}
            }
        }
    }

    fn wait_for(&mut self, missing: &Missing) {
        self.status.reason = Some(missing.to_string());
        self.tell();
    }

    async fn start(
        &mut self,
        spec: &ShimSpec,
        record: &AssignmentRecord,
        caller: &CallerEnvironment,
        data: Option<DirectoryLock>,
    ) -> Result<(ShimLink, ShimStatus), std::io::Error> {
        self.status.reason = None;
        self.write_records(record, &spec.environment)?;
        // A value from `.env` may be only a part of a variable or of an argument.
        let values: BTreeMap<_, _> = references(&record.service)
            .filter_map(|one| Some((one.name, caller.value(Reference { default: None, ..one })?)))
            .collect();
        if !values.is_empty() {
            self.directory.write_references(&values)?;
        }
        self.context.driver.start(spec, &record.remains.mark, data).await
    }

    fn write_records(
        &self,
        record: &AssignmentRecord,
        environment: &BTreeMap<String, String>,
    ) -> std::io::Result<()> {
        self.directory.create()?;
        self.directory.write_assignment(record)?;
        self.directory.write_environment(environment)
    }

    /// Completes once the instance should no longer start.
    pub(super) async fn until_unwanted(&mut self) {
        self.until_wanted(Wanted::Finish).await;
    }

    pub(super) async fn until_wanted(&mut self, least: Wanted) {
        if self.wanted.wait_for(|wanted| *wanted >= least).await.is_err() {
            // The agent is ending, and this task with it.
            pending::<()>().await;
        }
    }
}

/// The file of the program, which the instance's user can reach.
fn find(
    service: &Service,
    command: &[String],
    environment: &BTreeMap<String, String>,
    run_as: Option<&RunAs>,
) -> Result<PathBuf, StartError> {
    let program = command.first().map(String::as_str).unwrap_or_default();
    let path = environment.get("PATH").map(|path| match run_as {
        Some(run_as) => run_as.open_path(path),
        None => path.clone(),
    });
    let told = |error: StartError| error.without_values(&service.run);
    let program = find_program(program, &service.dir, path.as_deref()).map_err(told)?;
    if let Some(run_as) = run_as {
        run_as.check_way(&service.dir)?;
        run_as.check_way(program.parent().unwrap_or(&program)).map_err(told)?;
    }
    Ok(program)
}

fn failed(error: &impl std::fmt::Display) -> Exit {
    let reason = one_line(&error.to_string());
    Exit {
        cause: ExitCause::StartFailed(reason),
        failure: true,
        at_ms: now_ms(),
        unobserved: false,
    }
}

/// The end of an instance that was stopped before it was started.
fn not_started() -> Exit {
    let never = ExitCause::StartFailed("it was stopped before it was started".into());
    Exit { cause: never, failure: false, at_ms: lost().at_ms, unobserved: false }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
