//! Runs a command in a running container, for `synod exec` and probes.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;
use std::{env, thread};

use rustix::fs::{Mode, OFlags};
use rustix::termios::{tcgetwinsize, tcsetwinsize};
use rustix::thread::move_into_link_name_space;
use serde_json::Value;
use synod_sys::cgroup::Cgroup;
use synod_sys::process::Process;

use crate::runtime::{MemoryFile, RUNTIME_FILE, Runtime};
use crate::{BUNDLE_DIRECTORY, HELPER_COMMAND, cannot, init};

/// Returns a command that runs `program` in the container of `shim`, with the container's
/// environment, user and directory. Killing the command kills the program's process group.
///
/// The command itself runs on the host, so do not give it the container's variables.
pub fn exec_command(shim: Process, program: impl AsRef<OsStr>) -> io::Result<Command> {
    if !shim.is_running() {
        return Err(io::Error::other("its container is not running; `synod why` shows the reason"));
    }
    // The shim's own executable can read its bundle, also after an upgrade.
    let mut command = Command::new(format!("/proc/{}/exe", shim.pid));
    command.env_clear().args([HELPER_COMMAND, "exec", &shim.pid.to_string()]).arg(program);
    Ok(command)
}

pub(crate) fn main(shim: &str, command: &[String]) -> ExitCode {
    let runtime = join_shim(shim).map_err(cannot("enter the container"));
    runtime.and_then(|runtime| run(&runtime, command)).unwrap_or_else(|error| {
        let _ = writeln!(io::stderr(), "error: {error}");
        ExitCode::from(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })
    })
}

/// Enters the shim's namespaces, in which the bundle is mounted.
fn join_shim(pid: &str) -> io::Result<Runtime> {
    let shim = Path::new("/proc").join(pid);
    for name in ["ns/user", "ns/mnt"] {
        if shim.join(name).read_link()? != Path::new("/proc/self").join(name).read_link()? {
            move_into_link_name_space(File::open(shim.join(name))?.as_fd(), None)?;
        }
    }
    // The host's root has no id in an ordinary user's namespace.
    if synod_sys::user::id() != 0 {
        return Err(io::Error::other("it belongs to another user; run this command as that user"));
    }
    let file = shim.join("cwd").join(BUNDLE_DIRECTORY).join(RUNTIME_FILE);
    Ok(serde_json::from_slice(&fs::read(file)?)?)
}

fn run(runtime: &Runtime, args: &[String]) -> io::Result<ExitCode> {
    let has_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
    let process = process_file(runtime, args, has_terminal)?;
    let (mut call, init) = runtime.spawn(|command| {
        command.args(["exec", "--process"]).arg(process.path());
        if has_terminal {
            command.arg("--tty");
        } else {
            // crun would pass the caller's files into the container, and change their owner.
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        }
        Ok(())
    })?;
    let started = init.accept().map(|pid| {
        for cgroup in &runtime.cgroups {
            // An ordinary user may not move a process out of a login session's cgroup.
            let _ = Cgroup::from_path(cgroup.clone()).add(pid);
        }
        if has_terminal && runtime.program.ends_with("crun") {
            let _ = follow_terminal_size(pid);
        }
        init.start(&args[0])
    });
    relay_streams(&mut call.child)?;
    let status = call.child.wait()?;
    started.ok_or_else(|| call.error(status))??;
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(ExitCode::from(code.unwrap_or(1) as u8))
}

/// Keeps the terminal of `init` at the size of ours. crun 1.8 sets the size only once.
fn follow_terminal_size(init: u32) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOCTTY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let terminal = rustix::fs::open(format!("/proc/{init}/fd/0"), flags, Mode::empty())?;
    thread::Builder::new().spawn(move || {
        // The kernel signals the program only if the size differs.
        while tcgetwinsize(io::stdin()).and_then(|size| tcsetwinsize(&terminal, size)).is_ok() {
            // Polling avoids a SIGWINCH handler, and a resize is not urgent.
            thread::sleep(Duration::from_millis(200));
        }
    })?;
    Ok(())
}

/// Returns the container's process settings with another command.
fn process_file(runtime: &Runtime, args: &[String], has_terminal: bool) -> io::Result<MemoryFile> {
    let mut config: Value = serde_json::from_slice(&fs::read(runtime.bundle.join("config.json"))?)?;
    let process = &mut config["process"];
    // A shell must lead the terminal's session.
    process["args"] = init::wrap(args, !has_terminal).into();
    process["terminal"] = has_terminal.into();
    for name in ["COLORTERM", "TERM"] {
        if let (Ok(value), Some(entries)) = (env::var(name), process["env"].as_array_mut()) {
            entries
                .retain(|entry| entry.as_str().and_then(|it| it.split('=').next()) != Some(name));
            entries.push(format!("{name}={value}").into());
        }
    }
    let file = MemoryFile::new()?;
    fs::write(file.path(), process.to_string())?;
    Ok(file)
}

/// Connects the child's pipes, if any, to this process's streams until its output ends.
fn relay_streams(child: &mut Child) -> io::Result<()> {
    let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (Some(stdin), Some(stdout), Some(stderr)) = pipes else { return Ok(()) };
    thread::Builder::new().spawn(move || copy(io::stdin(), stdin))?;
    let errors = thread::Builder::new().spawn(move || copy(stderr, io::stderr()))?;
    match copy(stdout, io::stdout()) {
        // Exit as if by `SIGPIPE`, which also ends the program.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(141),
        result => result.map_err(cannot("write the command's output"))?,
    }
    let _ = errors.join();
    Ok(())
}

/// Unlike `io::copy`, flushes partial lines.
fn copy(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    while let count @ 1.. = from.read(&mut buffer)? {
        to.write_all(&buffer[..count])?;
        to.flush()?;
    }
    Ok(())
}
