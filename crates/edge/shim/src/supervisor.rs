//! The shim's loop: signals, output, connections and deadlines of one instance.

use std::collections::BTreeSet;
use std::fs;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::fchown;
use std::os::unix::net::UnixListener;
use std::time::{Duration, Instant};

use synod_container::Container;
use synod_logs::LogWriter;
use synod_placement::ExitCause;
use synod_sys::cgroup::Cgroup;
use synod_sys::clock::{now_ms, now_us};
use synod_sys::directory_lock::DirectoryLock;
use synod_sys::poll::{self, PollInterest};
use synod_sys::process::{self, Descendant, Process};
use synod_sys::reap::{self, ChildExit, ReapOutcome};
use synod_sys::signal::{Signal, SignalPipe};
use synod_sys::spawn::{self, ChildStdio, SpawnOptions};
use synod_sys::uptime;
use synod_sys::user::UserCredentials;

use crate::background::background_notice;
use crate::client::ShimClient;
use crate::exec_error::describe_exec_error;
use crate::instance_directory::{ExitRecord, InstanceDirectory, StartRecord};
use crate::outputs::OutputPipes;
use crate::protocol::{
    ClientRole, PROTOCOL_VERSION, ShimRequest, ShimResponse, ShimStatus, StopReason,
};
use crate::spec::ShimSpec;
use crate::stop_signal::{StopStage, forwards_signal, signal_targets};

/// The delay between kills while processes remain.
const KILL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay between scans for processes that still need the stop signal. Orphans are reparented to
/// the shim without notification.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(500);
/// The delay before the shim signals the main process's group after that process exited normally.
/// It may have forwarded the signal, which needs time to take effect.
const FORWARDING_DELAY: Duration = Duration::from_secs(1);
/// This long before the kill, the shim signals every process that it has not signalled yet.
const FINAL_SIGNAL_LEAD: Duration = Duration::from_secs(2);
/// The time that helpers get to exit after the main process exits on its own. A helper such as
/// `tee` may still be forwarding output.
const HELPER_EXIT_DELAY: Duration = Duration::from_millis(500);
/// The maximum grace period for leftover processes, because the next instance waits for them.
const LEFTOVER_GRACE_MAX: Duration = Duration::from_secs(10);
/// The delay between attempts to write the exit record.
const RECORD_RETRY_DELAY: Duration = Duration::from_millis(250);
/// The longest wait for the kernel to release an empty cgroup.
const CGROUP_REMOVE_TIMEOUT: Duration = Duration::from_millis(100);
/// The maximum age of an OOM kill that is attributed to this instance, if only a machine-wide count
/// is available.
const OOM_WINDOW: Duration = Duration::from_secs(30);
/// The longest time between checks of a singleton's lease. Timers pause while the machine is
/// suspended, but the lease does not.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

const LEASE_EXPIRED: &str =
    "the singleton's lease expired while its node had no contact with the servers";
/// The log notice for an instance that did not exit in time.
const KILLED_NOTICE: &str = "killed because it had not exited by the end of its grace period; increase `stop.grace`, or \
     choose another `stop.signal`";
/// The log notice for a kill after a shortened grace period.
const KILLED_EARLY_NOTICE: &str = "killed before the end of its grace period, as requested";

/// The state of the shim's event loop.
pub(crate) struct ShimSupervisor {
    spec: ShimSpec,
    directory: InstanceDirectory,
    signals: SignalPipe,
    listener: UnixListener,
    clients: Vec<ShimClient>,
    outputs: OutputPipes,
    log: LogWriter,
    cgroup: Option<Cgroup>,
    /// The container whose process 1 is `main`.
    container: Option<Container>,
    /// The lock on the data directory, held until all processes are gone.
    data_lock: Option<DirectoryLock>,
    shim: Process,
    started_ms: u64,
    /// The instance's main process, until it is reaped.
    main: Option<Process>,
    /// The process group of the main process.
    main_group: u32,
    /// The write end of the instance's stdin, held to keep that open.
    _input: Option<OwnedFd>,
    stop_reason: Option<StopReason>,
    /// Whether we sent KILL while `main` ran.
    sent_kill: bool,
    /// Whether the kill notice has been logged.
    kill_logged: bool,
    /// The time to kill all remaining processes.
    kill_at: Option<Instant>,
    /// Whether a request shortened the manifest's grace period.
    grace_shortened: bool,
    /// The processes that were sent the stop signal.
    signalled: BTreeSet<Process>,
    /// The time of the next scan for processes to signal.
    signal_at: Option<Instant>,
    /// The time until which the main process is assumed to have forwarded the signal to its group.
    forwarding_until: Option<Instant>,
    /// The time since which no daemon has been connected.
    disconnected_since: Option<Instant>,
    exit: Option<ExitRecord>,
    /// The time of the next attempt to write `exit`; `None` if there is nothing to write.
    write_exit_at: Option<Instant>,
    /// Whether no child is left.
    childless: bool,
    /// Whether cleanup is complete and the exit has been reported.
    finished: bool,
    /// Whether a daemon has acknowledged the exit.
    acknowledged: bool,
    oom_kills: OomKillCounter,
    /// The log error last reported to the daemons.
    reported_log_error: Option<String>,
}

#[derive(Clone, Copy)]
enum PollSource {
    Client(usize),
    Listener,
    Output,
    Signals,
}

impl ShimSupervisor {
    /// Starts the instance. A failure to start is reported as the instance's exit, not as an error.
    pub(crate) fn start(
        spec: ShimSpec,
        daemon: File,
        data_lock: Option<DirectoryLock>,
    ) -> io::Result<Self> {
        let directory = InstanceDirectory::from_path(spec.directory.clone());
        let signals = SignalPipe::install(&[Signal::CHLD, Signal::INT, Signal::TERM])?;
        let _ = fs::remove_file("shim.sock");
        let listener = UnixListener::bind("shim.sock")?;
        listener.set_nonblocking(true)?;
        let (outputs, [stdout, stderr]) = OutputPipes::new()?;
        let (stdin, input) = match spec.open_input {
            true => spawn::pipe().map(|(read, write)| (Some(read), Some(write)))?,
            false => (None, None),
        };
        let credentials: Option<UserCredentials> = spec.credentials.clone().map(Into::into);
        if let Some(UserCredentials { user, group, .. }) = &credentials {
            // Let the user open the pipes by name too, as in `/dev/stderr`.
            for pipe in [&stdout, &stderr] {
                fchown(pipe, Some(*user), Some(*group))?;
            }
        }
        let cgroup = spec.cgroup.clone().map(Cgroup::from_path);
        let cgroup = cgroup.map(|cgroup| cgroup.with_limit_paths(spec.limit_cgroups.clone()));
        let spawn = SpawnOptions {
            program: spec.program.clone(),
            args: spec.args.iter().map(Into::into).collect(),
            environment: spec.environment.iter().map(|(k, v)| (k.into(), v.into())).collect(),
            directory: spec.working_directory.clone(),
            cgroup: cgroup.clone(),
            dies_with_parent: true,
            credentials,
            open_files: spec.open_files,
            umask: spec.umask,
        };
        let log =
            LogWriter::new(spec.log_directory.clone(), spec.log_limits, spec.instance.clone());
        let mut this = Self {
            directory,
            signals,
            listener,
            clients: vec![ShimClient::new(daemon, Some(ClientRole::Daemon))?],
            outputs,
            log,
            oom_kills: OomKillCounter::new(cgroup.clone()),
            cgroup,
            container: None,
            data_lock,
            shim: Process::current()?,
            started_ms: now_ms(),
            main: None,
            main_group: 0,
            _input: input,
            stop_reason: None,
            sent_kill: false,
            kill_logged: false,
            kill_at: None,
            grace_shortened: false,
            signalled: BTreeSet::new(),
            signal_at: None,
            forwarding_until: None,
            disconnected_since: None,
            exit: None,
            write_exit_at: None,
            childless: false,
            finished: false,
            acknowledged: false,
            reported_log_error: None,
            spec,
        };
        match this.spawn(spawn, ChildStdio { stdin, stdout, stderr }) {
            Ok(pid) => this.on_started(pid),
            Err(reason) => {
                // A container's runtime may have left a process.
                this.kill_at = Some(Instant::now());
                this.on_exit(ExitCause::StartFailed(reason));
            }
        }
        this.notify_daemons();
        Ok(this)
    }

    /// Returns the pid of the main process, or the reason why it did not start.
    fn spawn(&mut self, options: SpawnOptions, streams: ChildStdio) -> Result<u32, String> {
        let Some(container) = &self.spec.container else {
            let result = options.start(streams, self.data_lock.as_ref());
            return result.map_err(|error| describe_exec_error(&self.spec.program, &error));
        };
        match Container::start(container, options, streams, &self.spec.directory) {
            Ok(container) => Ok(self.container.insert(container).pid()),
            Err(_) if self.oom_kills.has_increased_in_cgroup() => {
                Err("its container ran out of memory while starting; increase `resources.memory`"
                    .into())
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Runs until the instance has exited and the exit is recorded or acknowledged. Returns the
    /// spec if the program needs a restart and no daemon is connected to do it.
    pub(crate) fn run(mut self) -> io::Result<Option<ShimSpec>> {
        loop {
            self.reap()?;
            self.run_timers(Instant::now());
            self.finish_if_exited();
            let needs_restart = self.needs_restart();
            let awaits_daemon = needs_restart && self.clients.iter().any(ShimClient::is_daemon);
            if self.finished && self.write_exit_at.is_none() && !awaits_daemon {
                let _ = fs::remove_file("shim.sock");
                if !needs_restart {
                    return Ok(None);
                }
                // After the exec this process is no longer a shim, so clients must not wait for it
                // as one.
                let _ = fs::remove_file("start.json");
                return Ok(Some(self.spec));
            }
            self.wait()?;
        }
    }

    /// Returns whether a `main_process_only` program has failed and no daemon has acknowledged
    /// that.
    fn needs_restart(&self) -> bool {
        let has_failed =
            self.exit.as_ref().is_some_and(|exit| !matches!(exit.cause, ExitCause::Code(0)));
        self.spec.main_process_only
            && has_failed
            && self.stop_reason.is_none()
            && !self.acknowledged
    }

    fn wait(&mut self) -> io::Result<()> {
        let mut sources = vec![PollSource::Signals, PollSource::Listener];
        let mut interests = vec![
            PollInterest::read(self.signals.as_fd()),
            PollInterest::read(self.listener.as_fd()),
        ];
        for descriptor in self.outputs.descriptors() {
            sources.push(PollSource::Output);
            interests.push(PollInterest::read(descriptor));
        }
        for (index, client) in self.clients.iter().enumerate() {
            sources.push(PollSource::Client(index));
            interests.push(client.interest());
        }
        let timeout =
            self.next_deadline().map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let ready = poll::wait(&interests, timeout)?;
        for (source, ready) in sources.into_iter().zip(ready) {
            if ready.readable || ready.writable {
                self.on_ready(source)?;
            }
        }
        self.clients.retain(ShimClient::is_open);
        let has_daemon = self.clients.iter().any(ShimClient::is_daemon);
        self.disconnected_since =
            if has_daemon { None } else { self.disconnected_since.or(Some(Instant::now())) };
        Ok(())
    }

    fn on_ready(&mut self, source: PollSource) -> io::Result<()> {
        match source {
            PollSource::Client(index) => {
                self.clients[index].flush();
                for request in self.clients[index].receive() {
                    self.on_request(index, request);
                }
            }
            PollSource::Listener => {
                while let Ok((stream, _)) = self.listener.accept() {
                    self.clients.push(ShimClient::new(stream, None)?);
                }
            }
            PollSource::Output => {
                self.outputs.drain(&mut self.log);
                self.report_log_error();
            }
            PollSource::Signals => {
                let stop_signals = [Signal::INT, Signal::TERM];
                if self.signals.drain()?.iter().any(|signal| stop_signals.contains(signal)) {
                    self.request_stop(StopReason::Requested, None);
                }
            }
        }
        Ok(())
    }

    fn on_request(&mut self, client: usize, request: ShimRequest) {
        match request {
            ShimRequest::Hello { protocol, role } if protocol >= PROTOCOL_VERSION => {
                self.clients[client].role = Some(role);
                let status = self.status();
                self.clients[client]
                    .send(&ShimResponse::Hello { protocol: PROTOCOL_VERSION, status });
            }
            ShimRequest::Hello { protocol, .. } => {
                let reason =
                    format!("protocol {protocol} is older than this shim's, {PROTOCOL_VERSION}");
                self.clients[client].send(&ShimResponse::Refused { reason });
                self.clients[client].close();
            }
            _ if self.clients[client].role.is_none() => {
                let reason = "the first request must be hello".to_owned();
                self.clients[client].send(&ShimResponse::Refused { reason });
            }
            ShimRequest::Forget => {
                if self.finished {
                    (self.write_exit_at, self.acknowledged) = (None, true);
                }
            }
            ShimRequest::Notice { text } => {
                if !self.finished {
                    self.log.notice(now_us(), &text);
                }
            }
            ShimRequest::RenewLease { expiry } => self.spec.lease_expiry = Some(expiry),
            ShimRequest::Signal { signal } => {
                if let (Some(main), Some(signal)) = (self.main, Signal::new(signal)) {
                    let _ = process::signal_group(main.pid, signal);
                }
            }
            ShimRequest::Status => {
                let status = self.status();
                self.clients[client].send(&ShimResponse::Status { status });
            }
            ShimRequest::Stop { grace_ms, reason } => {
                self.request_stop(reason, grace_ms.map(Duration::from_millis));
                let status = self.status();
                self.clients[client].send(&ShimResponse::Status { status });
            }
        }
    }

    fn on_started(&mut self, pid: u32) {
        // The child has not been reaped, so the pid is still valid. If it has already exited, its
        // start time is unknown.
        let main = Process::find(pid).unwrap_or(Process { pid, start: 0 });
        (self.main, self.main_group) = (Some(main), pid);
        let record = StartRecord {
            protocol: PROTOCOL_VERSION,
            shim: self.shim.into(),
            instance: main.into(),
            started_ms: self.started_ms,
            boot: process::boot_id(),
        };
        // Keep the instance running on a full disk. The shim can still report all of this.
        if let Err(error) = self.directory.write_start(&record) {
            eprintln!("shim: failed to write start.json: {error}");
        }
    }

    /// Starts stopping the instance, or shortens the grace period if it is already stopping.
    fn request_stop(&mut self, reason: StopReason, grace: Option<Duration>) {
        let default_grace = Duration::from_millis(self.spec.stop_grace_ms);
        let grace = grace.unwrap_or(default_grace);
        let kill_at = Instant::now() + grace;
        if self.kill_at.is_none_or(|deadline| kill_at < deadline) {
            self.kill_at = Some(kill_at);
            self.grace_shortened = grace < default_grace;
        }
        if self.stop_reason.is_some() {
            return;
        }
        self.stop_reason = Some(reason);
        if !grace.is_zero() {
            self.send_stop_signal(Instant::now());
        }
        self.notify_daemons();
    }

    /// Signals the processes that have not had the stop signal and will not get it from their
    /// parent.
    fn send_stop_signal(&mut self, now: Instant) {
        let signal = self.stop_signal();
        let (root, descendants) = match (&self.container, self.main) {
            (Some(container), Some(init)) if container.begin_stop() => {
                (init.pid, process::descendants(init.pid))
            }
            (Some(_), Some(init)) => {
                let _ = init.signal(signal);
                return;
            }
            _ => (self.shim.pid, self.descendants()),
        };
        let lead = FINAL_SIGNAL_LEAD.min(Duration::from_millis(self.spec.stop_grace_ms / 2));
        let stage = match self.main {
            _ if self.kill_at.is_some_and(|deadline| deadline <= now + lead) => StopStage::Final,
            // All children of a sandbox's init get the signal.
            Some(_) if self.container.is_some() => StopStage::Orphaned,
            Some(_) => StopStage::MainRunning,
            None if self.forwarding_until.is_some_and(|deadline| deadline > now) => {
                StopStage::MainExited
            }
            None => StopStage::Orphaned,
        };
        let forwards = |pid| forwards_signal(pid, signal);
        for process in
            signal_targets(&descendants, root, self.main_group, stage, &self.signalled, forwards)
        {
            let _ = process.signal(signal);
            self.signalled.insert(process);
        }
        if let (true, Some(main)) = (descendants.is_empty(), self.main) {
            // The descendants cannot be listed, so fall back to the process group.
            let _ = process::signal_group(main.pid, signal);
        }
        self.signal_at = Some(now + SIGNAL_INTERVAL);
    }

    /// Returns all processes that belong to the instance.
    fn descendants(&self) -> Vec<Descendant> {
        let mut descendants = process::descendants(self.shim.pid);
        if self.spec.main_process_only {
            descendants.retain(|child| Some(child.process) == self.main);
        }
        descendants
    }

    /// Stops the processes that remain after the main process exited on its own, since nothing
    /// supervises them.
    fn stop_leftovers(&mut self, now: Instant) {
        let has_failed = !matches!(&self.exit, Some(ExitRecord { cause: ExitCause::Code(0), .. }));
        if !has_failed && self.signalled.is_empty() {
            let descendants = self.descendants();
            let names = descendants.iter().filter_map(|child| process::name(child.process.pid));
            let names: Vec<String> = names.collect();
            if !names.is_empty() {
                self.log.notice(now_us(), &background_notice(&names));
            }
        }
        self.send_stop_signal(now);
        // Report that the instance is no longer serving.
        self.notify_daemons();
    }

    fn reap(&mut self) -> io::Result<()> {
        let mut main_exit = None;
        while !self.childless {
            match reap::any()? {
                ReapOutcome::Child(pid, status)
                    if self.main.is_some_and(|main| main.pid == pid) =>
                {
                    self.main = None;
                    let status =
                        self.container.as_ref().map_or(status, |it| it.program_exit(status));
                    let cause = self.exit_cause(status);
                    self.on_exit(cause);
                    self.childless = self.spec.main_process_only;
                    main_exit = Some(status);
                }
                ReapOutcome::Child(..) => {}
                ReapOutcome::NoChildren => self.childless = true,
                ReapOutcome::StillRunning => break,
            }
        }
        // Handle leftovers only after reaping all children, so that none are reported by mistake.
        if let (Some(status), false) = (main_exit, self.childless) {
            self.on_leftovers(status, Instant::now());
        }
        Ok(())
    }

    /// Schedules stopping the processes that outlived the main process.
    fn on_leftovers(&mut self, status: ChildExit, now: Instant) {
        if self.stop_reason.is_some() {
            self.forwarding_until =
                matches!(status, ChildExit::Code(_)).then(|| now + FORWARDING_DELAY);
            self.signal_at = Some(now);
        } else {
            let grace = Duration::from_millis(self.spec.stop_grace_ms).min(LEFTOVER_GRACE_MAX);
            self.kill_at = Some(now + grace);
            self.signal_at = Some(now + HELPER_EXIT_DELAY);
            if self.spec.is_service || status != ChildExit::Code(0) {
                // Report that the instance is no longer serving.
                self.notify_daemons();
            }
        }
    }

    fn exit_cause(&self, status: ChildExit) -> ExitCause {
        match (&self.stop_reason, status) {
            (Some(StopReason::Probe(reason)), _) => ExitCause::Probe(reason.clone()),
            // A shell exits with this code when its program is killed.
            (_, ChildExit::Code(137)) if self.oom_kills.has_increased_in_cgroup() => {
                ExitCause::OutOfMemory
            }
            (_, ChildExit::Code(code)) => ExitCause::Code(code),
            (_, ChildExit::Signal(signal)) => {
                let by_kernel = signal == Signal::KILL.get() && !self.sent_kill;
                if by_kernel && self.oom_kills.has_increased() {
                    ExitCause::OutOfMemory
                } else {
                    ExitCause::Signal(signal)
                }
            }
        }
    }

    fn on_exit(&mut self, cause: ExitCause) {
        let stop_requested = matches!(self.stop_reason, Some(StopReason::Requested));
        self.exit = Some(ExitRecord { cause, stop_requested, at_ms: now_ms() });
        self.write_exit_at = Some(Instant::now());
    }

    fn next_deadline(&self) -> Option<Instant> {
        let orphan_at = self.orphan_at();
        let reset_at = self.main.and(self.oom_kills.next_reset());
        let flush_at = self.log.next_flush();
        let lease_at =
            self.lease_remaining().map(|time| Instant::now() + time.min(LEASE_CHECK_INTERVAL));
        [self.kill_at, self.signal_at, orphan_at, self.write_exit_at, reset_at, flush_at, lease_at]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns the time at which the instance is stopped because no daemon has been connected for
    /// too long.
    fn orphan_at(&self) -> Option<Instant> {
        let after = Duration::from_millis(self.spec.orphan_after_ms?);
        if self.stop_reason.is_some() || self.finished {
            None
        } else {
            Some(self.disconnected_since? + after)
        }
    }

    fn lease_remaining(&self) -> Option<Duration> {
        let expiry = self.spec.lease_expiry.filter(|_| !self.childless)?;
        Some(expiry.saturating_sub(uptime::now()))
    }

    fn run_timers(&mut self, now: Instant) {
        if self.lease_remaining() == Some(Duration::ZERO) {
            (self.spec.lease_expiry, self.kill_logged) = (None, true);
            self.request_stop(StopReason::Probe(LEASE_EXPIRED.to_owned()), Some(Duration::ZERO));
            // Kill first, because writing the log may block.
            self.kill_all();
            self.log.notice(now_us(), &format!("killed because {LEASE_EXPIRED}"));
        }
        if self.orphan_at().is_some_and(|deadline| deadline <= now) {
            self.request_stop(StopReason::Requested, None);
        }
        if self.kill_at.is_some_and(|deadline| deadline <= now) {
            self.kill_all();
            self.kill_at = (!self.childless).then(|| now + KILL_INTERVAL);
        }
        if self.signal_at.is_some_and(|deadline| deadline <= now) && !self.childless {
            if self.stop_reason.is_some() {
                self.send_stop_signal(now);
            } else {
                self.stop_leftovers(now);
            }
        }
        if let (Some(deadline), Some(exit)) = (self.write_exit_at, &self.exit)
            && deadline <= now
        {
            let written = self.directory.write_exit(exit);
            // Do not retry if the directory is gone, because the record would never be read.
            let should_retry = written.is_err_and(|error| error.kind() != io::ErrorKind::NotFound);
            self.write_exit_at = should_retry.then(|| now + RECORD_RETRY_DELAY);
        }
        self.oom_kills.reset_if_due(now);
        self.log.flush_partial(now_us(), now);
    }

    fn kill_all(&mut self) {
        if self.childless {
            return;
        }
        let stop_requested = matches!(self.stop_reason, Some(StopReason::Requested));
        if stop_requested && !std::mem::replace(&mut self.kill_logged, true) {
            // Log the kill even if the main process has exited. It explains why a database,
            // possibly a child process, later recovers as if from a crash.
            self.log.notice(
                now_us(),
                if self.grace_shortened { KILLED_EARLY_NOTICE } else { KILLED_NOTICE },
            );
        }
        if let Some(main) = self.main {
            self.sent_kill = true;
            let _ = process::signal_group(main.pid, Signal::KILL);
        }
        if let Some(cgroup) = &self.cgroup {
            let _ = cgroup.kill();
        }
        // This includes processes that left the group, because the shim is their subreaper.
        for descendant in self.descendants() {
            let _ = descendant.process.signal(Signal::KILL);
        }
    }

    fn stop_signal(&self) -> Signal {
        Signal::new(self.spec.stop_signal).unwrap_or(Signal::TERM)
    }

    /// Once all processes are gone, flushes the log, cleans up and reports the exit.
    fn finish_if_exited(&mut self) {
        if self.finished || !self.childless || self.exit.is_none() {
            return;
        }
        // No writers remain, so this loop terminates. It does not wait for a pipe that was passed
        // to an unrelated process.
        while self.outputs.drain(&mut self.log) {}
        self.log.finish(now_us());
        self.container = None;
        if let Some(cgroup) = &self.cgroup {
            let _ = cgroup.remove_within(CGROUP_REMOVE_TIMEOUT);
        }
        if let Some(directory) = &self.spec.value_directory {
            // The agent tries again, and logs a failure.
            let _ = fs::remove_dir_all(directory);
        }
        (self.kill_at, self.signal_at) = (None, None);
        // Release the lock first, because the daemon may start the next instance at once.
        self.data_lock = None;
        self.finished = true;
        self.notify_daemons();
    }

    fn report_log_error(&mut self) {
        if self.log.last_error() != self.reported_log_error.as_deref() {
            self.reported_log_error = self.log.last_error().map(str::to_owned);
            self.notify_daemons();
        }
    }

    fn notify_daemons(&mut self) {
        let response = ShimResponse::Status { status: self.status() };
        self.clients.iter_mut().filter(|client| client.is_daemon()).for_each(|client| {
            client.send(&response);
        });
    }

    fn status(&self) -> ShimStatus {
        ShimStatus {
            instance: self.spec.instance.clone(),
            shim: self.shim.into(),
            process: self.main.map(Into::into),
            started_ms: self.started_ms,
            stopping: self.stop_reason.is_some(),
            exit: if self.finished { self.exit.clone() } else { None },
            dropped_lines: self.log.dropped(),
            log_error: self.log.last_error().map(str::to_owned),
        }
    }
}

/// Detects OOM kills in the instance's cgroup or, if that has no counter, on the whole machine.
struct OomKillCounter {
    cgroup: Option<Cgroup>,
    baseline: Option<u64>,
    /// The time to reset the baseline; `None` if the counter covers only this instance.
    reset_at: Option<Instant>,
}

impl OomKillCounter {
    fn new(cgroup: Option<Cgroup>) -> Self {
        let per_cgroup = cgroup.as_ref().and_then(Cgroup::out_of_memory_kills).is_some();
        let reset_at = (!per_cgroup).then(|| Instant::now() + OOM_WINDOW);
        let mut this = Self { cgroup: cgroup.filter(|_| per_cgroup), baseline: None, reset_at };
        this.baseline = this.count();
        this
    }

    fn next_reset(&self) -> Option<Instant> {
        self.reset_at
    }

    fn reset_if_due(&mut self, now: Instant) {
        if self.reset_at.is_some_and(|deadline| deadline <= now) {
            self.baseline = self.count();
            self.reset_at = Some(now + OOM_WINDOW);
        }
    }

    fn has_increased(&self) -> bool {
        self.count() > self.baseline
    }

    fn has_increased_in_cgroup(&self) -> bool {
        self.cgroup.is_some() && self.has_increased()
    }

    fn count(&self) -> Option<u64> {
        match &self.cgroup {
            Some(cgroup) => cgroup.out_of_memory_kills(),
            None => process::out_of_memory_kills(),
        }
    }
}
