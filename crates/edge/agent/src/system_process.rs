//! A program that the daemon itself needs: the members of a cluster on one machine.
//!
//! What a store says should run can't be the store. So the daemon keeps such a program by itself, but
//! under a shim like any instance: it outlives a daemon that dies, and the next one takes it up.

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

/// From one end to the next start: first little, so that a kill is hardly noticed.
const BACKOFF: Backoff = Backoff::from_millis(50, 5_000);
/// Who ran for so long did not fail at its start.
const BACKOFF_RESET: Duration = Duration::from_secs(10);
/// From the signal to end to the kill.
const GRACE: Duration = Duration::from_secs(10);

/// This very program with other arguments, kept running beside the daemon.
#[derive(Clone, Debug)]
pub struct SystemProcess {
    name: String,
    directory: PathBuf,
    args: Vec<String>,
    main_process_only: bool,
}

impl SystemProcess {
    /// `directory` is for this companion alone: it gets the records, and the output in `logs/`. An
    /// existing one says what runs already, whatever its arguments were.
    #[must_use]
    pub fn new(name: &str, directory: PathBuf, args: Vec<String>) -> Self {
        Self { name: name.to_owned(), directory, args, main_process_only: false }
    }

    /// The same for a program that may start a daemon: that is no part of it.
    #[must_use]
    pub fn main_process_only(self) -> Self {
        Self { main_process_only: true, ..self }
    }

    /// Sees to it that it runs, for ever: takes it up if it does, and starts it again whenever it
    /// ends.
    ///
    /// Cancel safety: may be dropped at any time; the program runs on.
    pub async fn supervise(self) {
        let (mut delay, mut previous) = (BACKOFF.min, None);
        loop {
            let started = Instant::now();
            match self.run_once(previous.take()).await {
                Ok((cause, link)) => {
                    tracing::warn!(name = self.name, ?cause, "ended; it is started again");
                    previous = link;
                }
                Err(error) => tracing::warn!(name = self.name, %error, "could not be started"),
            }
            if started.elapsed() > BACKOFF_RESET {
                delay = BACKOFF.min;
            }
            sleep(delay).await;
            delay = BACKOFF.after(delay);
        }
    }

    /// The process that it was last.
    ///
    /// # Errors
    /// When the record of it can't be read.
    pub fn process(&self) -> io::Result<Option<Process>> {
        Ok(self.shim_directory().start_record()?.map(|start| start.instance.into()))
    }

    /// Waits until it has ended by itself, and does not start it again.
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

    /// Ends it and waits until nothing of it is left. Whoever keeps it has to be gone before.
    ///
    /// # Errors
    /// When it can't be ended.
    pub async fn stop(self) -> io::Result<()> {
        let directory = self.shim_directory();
        // Blocking work that ends by itself within seconds, so it needs no place in the task tree.
        tokio::task::spawn_blocking(move || offline::stop(&directory, Some(GRACE))).await?
    }

    fn shim_directory(&self) -> InstanceDirectory {
        InstanceDirectory::from_path(self.directory.join("run"))
    }

    /// From a start, or from where another daemon left off, to the end, and the shim that told of it. The shim of the
    /// run `before` stays until the next one is there: one of them notices when this daemon dies.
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
                // If only the connection is gone, the next turn takes it up again.
                None => return Ok((ExitCause::ShimLost, None)),
            }
        }
    }

    /// Starts it. Unless the run before `is_over`, what is left of that is ended.
    async fn start(&self, has_exited: bool) -> io::Result<(ShimLink, ShimStatus)> {
        let directory = self.shim_directory();
        let processes = tokio::task::spawn_blocking({
            let (directory, main_process_only) = (directory.clone(), self.main_process_only);
            move || {
                if !has_exited {
                    offline::stop(&directory, Some(Duration::ZERO))?;
                }
                // The next one leaves records of its own.
                last_start::archive_and_remove(&directory)?;
                directory.create()?;
                let mut processes = ProcessSet::create()?;
                if main_process_only {
                    // What it starts would be in it, too.
                    processes.remove_cgroup();
                }
                directory.write_assignment(&processes)?;
                io::Result::Ok(processes)
            }
        });
        let processes = processes.await??;
        let program = current_executable();
        let spec = self.spec(&program, &processes);
        let driver = ShimLauncher::new(vec![program.into(), "shim".into()]);
        driver.start(&spec, &processes.mark, None).await
    }

    fn spec(&self, program: &Path, processes: &ProcessSet) -> ShimSpec {
        let mut environment: BTreeMap<String, String> = inherited_environment();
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
            stop_grace_ms: u64::try_from(GRACE.as_millis()).unwrap_or(u64::MAX),
            orphan_after_ms: None,
            credentials: None,
            open_input: false,
            is_service: false,
            // It needs as many as there are.
            open_files: None,
            umask: None,
            main_process_only: self.main_process_only,
        }
    }
}
