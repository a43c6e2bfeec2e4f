//! Runs one build command, with live output and cancellation.

use std::fs;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use synod_operation::{Failure, FailureKind, Interrupts, Reporter};
use synod_spec::{Build, Service};
use synod_sys::process::{Process, boot_id, signal_group};
use synod_sys::signal::Signal;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, Command};

use crate::group::wait_until_empty;

/// The number of lines of a failed build to show if its output was hidden.
const TAIL_LINES: usize = 20;

/// The wait for remaining output after a build exits. A leftover process, such as a compiler
/// server, may keep the pipes open forever.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_millis(200);

/// The time between SIGTERM and SIGKILL.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

enum BuildOutcome {
    Exited(ExitStatus),
    Interrupted,
    TimedOut,
}

/// Runs the build of `service`. All builds of a directory share `pid_file`. The build does not inherit
/// `secret_variables`.
pub(super) async fn run(
    service: &Service,
    build: &Build,
    pid_file: &Path,
    secret_variables: &[&str],
    reporter: &dyn Reporter,
    interrupts: &mut Interrupts,
) -> Result<()> {
    let name = &service.name;
    stop_orphan(pid_file, reporter, interrupts).await;
    reporter.message(&format!("building {name}: {}", build.command));
    let mut command = Command::new("sh");
    for name in secret_variables {
        command.env_remove(name);
    }
    command.args(["-c", &build.command]).current_dir(&service.dir);
    run_command(name, command, build.timeout, pid_file, reporter, interrupts).await
}

pub(super) async fn stop_orphan(
    pid_file: &Path,
    reporter: &dyn Reporter,
    interrupts: &mut Interrupts,
) {
    if let Some(group) = find_orphan(pid_file) {
        reporter.message("stopping a build that an earlier command left running");
        terminate(group, async {}, interrupts).await;
    }
}

/// Runs one command of the build of the service `name`.
pub(super) async fn run_command(
    name: &str,
    mut command: Command,
    timeout: Duration,
    pid_file: &Path,
    reporter: &dyn Reporter,
    interrupts: &mut Interrupts,
) -> Result<()> {
    let dir = command.as_std().get_current_dir().unwrap_or(Path::new(".")).to_owned();
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()
        .with_context(|| format!("cannot start the build in {}", dir.display()))?;
    let group = child.id().expect("it has not been waited for");
    write_pid_file(pid_file, group)?;
    let outcome = supervise(&mut child, group, name, timeout, reporter, interrupts).await?;
    let unchanged = "nothing was changed [SYN-0011]";
    let (kind, reason) = match outcome {
        BuildOutcome::Exited(status) if status.success() => return Ok(()),
        BuildOutcome::Exited(status) => {
            (FailureKind::Failed, format!("failed: {status}; {unchanged}"))
        }
        BuildOutcome::Interrupted => {
            (FailureKind::Interrupted, format!("was interrupted; {unchanged}"))
        }
        BuildOutcome::TimedOut => {
            let timeout = humantime::format_duration(timeout);
            (FailureKind::Failed, format!("exceeded its build.timeout of {timeout}; {unchanged}"))
        }
    };
    Err(Failure::new(kind, format!("the build of {name} {reason}")).into())
}

/// Waits until the build exits, times out or is interrupted, and reports its output.
async fn supervise(
    child: &mut Child,
    group: u32,
    service: &str,
    timeout: Duration,
    reporter: &dyn Reporter,
    interrupts: &mut Interrupts,
) -> Result<BuildOutcome> {
    let mut running = std::pin::pin!(stream_output(child, service, reporter));
    let outcome = tokio::select! {
        biased;
        () = interrupts.next() => BuildOutcome::Interrupted,
        status = &mut running => return Ok(BuildOutcome::Exited(status?)),
        () = tokio::time::sleep(timeout) => BuildOutcome::TimedOut,
    };
    // Keep reading the output, or SIGPIPE would kill the build before it has cleaned up.
    terminate(group, async { drop(running.await) }, interrupts).await;
    Ok(outcome)
}

/// Stops a build with SIGTERM, then SIGKILL. SIGTERM lets `make` delete a half-written target that
/// it would otherwise consider up to date.
async fn terminate(group: u32, leader: impl Future<Output = ()>, interrupts: &mut Interrupts) {
    // The build may have just exited.
    let _ = signal_group(group, Signal::TERM);
    let exited = async {
        leader.await;
        wait_until_empty(group).await;
    };
    tokio::select! {
        biased;
        () = exited => return,
        () = interrupts.next() => {}
        () = tokio::time::sleep(GRACE_PERIOD) => {}
    }
    let _ = signal_group(group, Signal::KILL);
}

/// Records the build's process, which keeps running if this command is killed or loses its
/// terminal.
fn write_pid_file(pid_file: &Path, pid: u32) -> Result<()> {
    let identity = Process::find(pid).map(|process| (boot_id(), process.pid, process.start));
    fs::write(pid_file, serde_json::to_vec(&identity)?)
        .with_context(|| format!("cannot write {}", pid_file.display()))
}

/// Returns the process group of a build that an earlier command left running.
fn find_orphan(pid_file: &Path) -> Option<u32> {
    let (recorded_boot, pid, start): (Option<String>, _, _) =
        serde_json::from_slice(&fs::read(pid_file).ok()?).ok()?;
    (recorded_boot == boot_id() && Process { pid, start }.is_running()).then_some(pid)
}

async fn stream_output(
    child: &mut Child,
    service: &str,
    reporter: &dyn Reporter,
) -> Result<ExitStatus> {
    let stdout = child.stdout.take().expect("stdout is piped");
    let stderr = child.stderr.take().expect("stderr is piped");
    let tail = Mutex::new(Vec::new());
    let output = async {
        let (out, err) = tokio::join!(
            print_lines(stdout, service, reporter, &tail),
            print_lines(stderr, service, reporter, &tail)
        );
        out.and(err)
    };
    tokio::pin!(output);
    let status = tokio::select! {
        biased;
        output = &mut output => {
            output?;
            child.wait().await
        }
        status = child.wait() => {
            if let Ok(output) = tokio::time::timeout(OUTPUT_DRAIN_TIMEOUT, output).await {
                output?;
            }
            status
        }
    };
    let status = status.context("failed to wait for the build")?;
    if !status.success() {
        let tail = tail.lock().unwrap_or_else(PoisonError::into_inner);
        let cut = tail.len().saturating_sub(TAIL_LINES);
        reporter.build_failed(&tail[cut..]);
    }
    Ok(status)
}

async fn print_lines(
    pipe: impl AsyncRead + Unpin,
    service: &str,
    reporter: &dyn Reporter,
    tail: &Mutex<Vec<String>>,
) -> Result<()> {
    let mut reader = BufReader::new(pipe);
    let mut line = Vec::new();
    while reader.read_until(b'\n', &mut line).await.context("failed to read the build's output")?
        > 0
    {
        let text = String::from_utf8_lossy(&line).trim_end().to_owned();
        reporter.build_output(service, &text);
        let mut tail = tail.lock().unwrap_or_else(PoisonError::into_inner);
        tail.push(text);
        if tail.len() > 2 * TAIL_LINES {
            tail.drain(..TAIL_LINES);
        }
        line.clear();
    }
    Ok(())
}
