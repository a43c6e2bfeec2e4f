//! Supervises programs that the daemon itself needs, such as the members of a local cluster.
//!
//! The store cannot schedule its own members, so the daemon runs them directly. They run under a
//! shim like any instance: they outlive a daemon that dies, and the next daemon adopts them.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_base::Backoff;
use synod_logs::SegmentLimits;
use synod_placement::ExitCause;
use synod_shim::protocol::ShimStatus;
use synod_shim::{Adoption, InstanceDirectory, MARK_VARIABLE, ShimLauncher, ShimLink, ShimSpec};
use synod_sys::process::Process;
use synod_sys::signal::Signal;
use tokio::time::{Instant, sleep};

use crate::current_process::{current_executable, inherited_environment};
use crate::last_start;
use crate::offline;
use crate::process_set::ProcessSet;

/// The restart delay. It starts small, so that a kill is barely noticeable.
const BACKOFF: Backoff = Backoff::from_millis(50, 5_000);
/// The run time after which the backoff is reset.
const BACKOFF_RESET: Duration = Duration::from_secs(10);
/// The time between the stop signal and the kill.
const STOP_GRACE: Duration = Duration::from_secs(10);

/// A supervised process that runs the current executable with other arguments.
#[derive(Clone, Debug)]
pub struct SystemProcess {
    name: String,
    directory: PathBuf,
    args: Vec<String>,
    main_process_only: bool,
    /// The variables to inherit; `None` for all.
    variables: Option<&'static [&'static str]>,
}

impl SystemProcess {
    /// `directory` must be exclusive to this process. It holds the records, and the output in
    /// `logs/`. A process already recorded there is adopted, whatever its arguments.
    #[must_use]
    pub fn new(name: &str, directory: PathBuf, args: Vec<String>) -> Self {
        Self { name: name.to_owned(), directory, args, main_process_only: false, variables: None }
    }

    /// Excludes descendants from supervision, for a program that may start a daemon.
    #[must_use]
    pub fn main_process_only(self) -> Self {
        Self { main_process_only: true, ..self }
    }

    /// Passes on only these variables of the current environment.
    #[must_use]
    pub fn inherit_only(self, variables: &'static [&'static str]) -> Self {
        Self { variables: Some(variables), ..self }
    }

    /// Adopts or starts the process, and restarts it whenever it exits. Never returns.
    ///
    /// Cancel safety: may be dropped at any time; the process keeps running.
    pub async fn supervise(self) {
        let (mut delay, mut previous) = (BACKOFF.min, None);
        loop {
            let started = Instant::now();
            match self.run_once(previous.take()).await {
                Ok((cause, link)) => {
                    tracing::warn!(name = self.name, ?cause, "process exited; restarting it");
                    previous = link;
                }
                Err(error) => {
                    tracing::warn!(name = self.name, %error, "failed to start the process");
                }
            }
            if started.elapsed() > BACKOFF_RESET {
                delay = BACKOFF.min;
            }
            sleep(delay).await;
            delay = BACKOFF.after(delay);
        }
    }

    /// Returns the most recently started process.
    ///
    /// # Errors
    /// Fails if its record cannot be read.
    pub fn process(&self) -> io::Result<Option<Process>> {
        Ok(self.shim_directory().start_record()?.map(|start| start.instance.into()))
    }

    /// Waits for the process to exit, without restarting it.
    pub async fn wait(&self) {
        while let Adoption::Running(mut link, mut status) =
            ShimLink::adopt(&self.shim_directory()).await
        {
            while status.exit.is_none()
                && let Some(next) = link.next().await
            {
                status = next;
            }
            if status.exit.is_some() {
                link.acknowledge_exit().await;
                return;
            }
        }
    }

    /// Stops the process and waits until it is gone. [`SystemProcess::supervise`] must be cancelled
    /// first.
    ///
    /// # Errors
    /// Fails if the process cannot be stopped.
    pub async fn stop(self) -> io::Result<()> {
        let directory = self.shim_directory();
        // This blocks for a few seconds at most, so `Tasks` need not track or cancel it.
        tokio::task::spawn_blocking(move || offline::stop(&directory, Some(STOP_GRACE))).await?
    }

    fn shim_directory(&self) -> InstanceDirectory {
        InstanceDirectory::from_path(self.directory.join("run"))
    }

    /// Starts or adopts the process and waits for it to exit. Returns the cause and the link to its
    /// shim. The `previous` shim is kept until the next one runs, so that one of them notices if
    /// this daemon dies.
    async fn run_once(
        &self,
        previous: Option<ShimLink>,
    ) -> io::Result<(ExitCause, Option<ShimLink>)> {
        let (mut link, mut status) = match previous {
            Some(mut previous) => {
                let started = self.start(true).await;
                previous.acknowledge_exit().await;
                started?
            }
            None => match ShimLink::adopt(&self.shim_directory()).await {
                Adoption::Running(link, status) => (*link, status),
                Adoption::Exited(_) | Adoption::Lost => self.start(false).await?,
            },
        };
        loop {
            if let Some(exit) = status.exit {
                return Ok((exit.cause, Some(link)));
            }
            match link.next().await {
                Some(next) => status = next,
                // If only the connection was lost, the next call adopts the process again.
                None => return Ok((ExitCause::ShimLost, None)),
            }
        }
    }

    /// Starts the process. Unless the previous run `has_exited`, kills that first.
    async fn start(&self, has_exited: bool) -> io::Result<(ShimLink, ShimStatus)> {
        let directory = self.shim_directory();
        let processes = tokio::task::spawn_blocking({
            let (directory, main_process_only) = (directory.clone(), self.main_process_only);
            move || {
                if !has_exited {
                    offline::stop(&directory, Some(Duration::ZERO))?;
                }
                // Remove the previous run's records.
                last_start::archive_and_remove(&directory)?;
                directory.create()?;
                let mut processes = ProcessSet::plan()?;
                // A cgroup would also contain the descendants.
                if !main_process_only {
                    directory.write_assignment(&processes)?;
                    processes.create_cgroups(&synod_spec::Resources::default());
                }
                directory.write_assignment(&processes)?;
                io::Result::Ok(processes)
            }
        });
        let processes = processes.await??;
        let program = current_executable();
        let spec = self.spec(&program, &processes);
        let launcher = ShimLauncher::new(vec![program.into(), "shim".into()]);
        launcher.start(&spec, &processes.mark, None).await
    }

    fn spec(&self, program: &Path, processes: &ProcessSet) -> ShimSpec {
        let mut environment: BTreeMap<String, String> = inherited_environment();
        environment.retain(|name, _| self.variables.is_none_or(|kept| kept.contains(&&**name)));
        environment.insert(MARK_VARIABLE.to_owned(), processes.mark.clone());
        ShimSpec {
            instance: self.name.clone(),
            directory: self.shim_directory().path().to_owned(),
            log_directory: self.directory.join("logs"),
            log_limits: SegmentLimits::default(),
            program: program.to_owned(),
            args: ["synod"].map(str::to_owned).into_iter().chain(self.args.clone()).collect(),
            environment,
            working_directory: self.directory.clone(),
            cgroup: processes.cgroup.clone(),
            stop_signal: Signal::TERM.get(),
            stop_grace_ms: u64::try_from(STOP_GRACE.as_millis()).unwrap_or(u64::MAX),
            orphan_after_ms: None,
            lease_expiry: None,
            credentials: None,
            open_input: false,
            is_service: false,
            // Inherit the daemon's raised limit.
            open_files: None,
            umask: None,
            value_directory: None,
            limit_cgroups: Vec::new(),
            container: None,
            main_process_only: self.main_process_only,
        }
    }
}
