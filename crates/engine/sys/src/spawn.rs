//! Spawns processes with control over their inherited state and lifetime.

use std::ffi::{CString, OsString};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::cgroup::Cgroup;
use crate::directory_lock::DirectoryLock;
use crate::limit::{initial_open_files, set_open_files, set_umask};
use crate::user::UserCredentials;

/// A process to spawn. It gets its own process group and default signal actions, and inherits only
/// the standard streams and its directory lock.
#[derive(Clone, Debug)]
pub struct SpawnOptions {
    pub program: PathBuf,
    /// The arguments, including `argv[0]`.
    pub args: Vec<OsString>,
    /// The full environment.
    pub environment: Vec<(OsString, OsString)>,
    pub directory: PathBuf,
    /// The cgroup to join before exec, if permitted. The start fails if it cannot join the limits.
    pub cgroup: Option<Cgroup>,
    /// Whether the kernel kills the process when the spawning thread exits.
    pub dies_with_parent: bool,
    /// The user to run as; `None` for the current user.
    pub credentials: Option<UserCredentials>,
    /// The open file limit, capped at the hard limit; `None` to inherit it.
    pub open_files: Option<u64>,
    /// `None` inherits the umask.
    pub umask: Option<u32>,
}

/// The standard streams of a child.
#[derive(Debug)]
pub struct ChildStdio {
    /// `None` means `/dev/null`.
    pub stdin: Option<OwnedFd>,
    pub stdout: OwnedFd,
    pub stderr: OwnedFd,
}

impl SpawnOptions {
    /// Spawns the process and returns its pid, which is also its process group id. The caller must
    /// reap it. The process and its descendants inherit `data_lock`.
    ///
    /// # Errors
    /// Fails if the program or directory is missing or inaccessible, or if the cgroup is gone.
    pub fn start(&self, streams: ChildStdio, data_lock: Option<&DirectoryLock>) -> io::Result<u32> {
        let (name, args) = self.args.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let cgroup = self.cgroup.as_ref().map(Cgroup::open_procs).transpose()?;
        let limits = self.cgroup.as_ref().map_or(Ok(Vec::new()), Cgroup::open_limit_procs)?;
        let parent = self.dies_with_parent.then(std::process::id);
        let mut command = Command::new(&self.program);
        command
            .arg0(name)
            .args(args)
            .env_clear()
            .envs(self.environment.iter().map(|(key, value)| (key, value)))
            .stdin(streams.stdin.map_or_else(Stdio::null, Stdio::from))
            .stdout(streams.stdout)
            .stderr(streams.stderr)
            .process_group(0);
        let data_lock = data_lock.map(DirectoryLock::raw_fd);
        let context = ChildContext::new(&self.directory, self.credentials.clone())?;
        let (open_files, umask) = (self.open_files, self.umask);
        let prepare = move || {
            reset_signals();
            open_files.map_or(Ok(()), set_open_files)?;
            umask.into_iter().for_each(set_umask);
            if let Some(procs) = &cgroup {
                // If joining fails, the process still runs, with weaker containment.
                join_cgroup(procs.as_raw_fd());
            }
            for procs in &limits {
                rustix::io::write(procs, b"0")?;
            }
            context.apply()?;
            // This must follow the user switch, which clears the parent-death signal.
            parent.map_or(Ok(()), die_with_parent)?;
            close_on_exec();
            data_lock.into_iter().for_each(keep_on_exec);
            Ok(())
        };
        // SAFETY: between fork and exec `prepare` makes system calls only; it neither allocates
        // nor takes locks.
        unsafe { command.pre_exec(prepare) };
        // Not waiting for the child here leaves that to the caller.
        Ok(command.spawn()?.id())
    }
}

/// Makes `command` switch to `credentials`, if given, and then enter `directory`. The child gets
/// default signal actions and this process's initial open file limit.
///
/// # Errors
/// Fails if `directory` contains a NUL byte.
pub fn configure_child<'a>(
    command: &'a mut Command,
    directory: &Path,
    credentials: Option<UserCredentials>,
) -> io::Result<&'a mut Command> {
    let context = ChildContext::new(directory, credentials)?;
    let open_files = initial_open_files();
    let prepare = move || {
        reset_signals();
        set_open_files(open_files)?;
        context.apply()
    };
    // SAFETY: as in `SpawnOptions::start`.
    Ok(unsafe { command.pre_exec(prepare) })
}

/// Makes `command` run in a new session, so that it outlives the terminal and the caller. The child
/// gets default signal actions and inherits only the standard streams.
pub fn detach(command: &mut Command) -> &mut Command {
    let prepare = || {
        // Fails only for a group leader, which a child just forked is not.
        rustix::process::setsid()?;
        reset_signals();
        close_on_exec();
        Ok(())
    };
    // SAFETY: as in `SpawnOptions::start`.
    unsafe { command.pre_exec(prepare) }
}

/// Makes the child write its pid, as a line, to `watchdog` before exec. The watchdog then knows the
/// pid even if this process dies right after the fork.
pub fn report_pid(command: &mut Command, watchdog: OwnedFd) -> &mut Command {
    let prepare = move || {
        // Ten digits and a newline fit any pid. Allocating is not allowed here.
        let mut line = [b'\n'; 11];
        let mut start = line.len() - 1;
        let mut remaining = std::process::id();
        while remaining > 0 {
            start -= 1;
            line[start] = b'0' + (remaining % 10) as u8;
            remaining /= 10;
        }
        // Run the child even if the watchdog is gone: ignore both `SIGPIPE` and the error.
        set_sigpipe_action(libc::SIG_IGN);
        let _ = rustix::io::write(&watchdog, &line[start..]);
        set_sigpipe_action(libc::SIG_DFL);
        Ok(())
    };
    // SAFETY: as in `SpawnOptions::start`.
    unsafe { command.pre_exec(prepare) }
}

/// Gives the child `descriptor` as number 3, and no higher one. It gets default signal actions.
pub fn pass_descriptor(command: &mut Command, descriptor: OwnedFd) -> &mut Command {
    let prepare = move || {
        reset_signals();
        close_on_exec();
        // SAFETY: takes only integers. The child never uses the descriptor that this replaces.
        if unsafe { libc::dup2(descriptor.as_raw_fd(), 3) } < 0 {
            return Err(io::Error::last_os_error());
        }
        keep_on_exec(3);
        Ok(())
    };
    // SAFETY: as in `SpawnOptions::start`.
    unsafe { command.pre_exec(prepare) }
}

/// Makes the child join `cgroup`, as [`SpawnOptions::cgroup`] does.
///
/// # Errors
/// Fails if the group is gone or not writable.
pub fn start_in_cgroup(command: &mut Command, cgroup: &Cgroup) -> io::Result<()> {
    let (procs, limits) = (cgroup.open_procs()?, cgroup.open_limit_procs()?);
    let prepare = move || {
        join_cgroup(procs.as_raw_fd());
        Ok(limits.iter().try_for_each(|procs| rustix::io::write(procs, b"0").map(drop))?)
    };
    // SAFETY: as in `SpawnOptions::start`.
    unsafe { command.pre_exec(prepare) };
    Ok(())
}

/// Makes this process the leader of a new session without a terminal.
///
/// # Errors
/// Fails if it is already a process group leader.
pub fn new_session() -> io::Result<()> {
    rustix::process::setsid()?;
    Ok(())
}

/// Makes this process the subreaper of its orphaned descendants.
///
/// # Errors
/// Does not fail in practice.
pub fn adopt_orphans() -> io::Result<()> {
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    Ok(())
}

/// Sets close-on-exec on every descriptor above stderr, so that accidentally inherited ones do not
/// leak further.
pub fn close_on_exec() {
    const FIRST: RawFd = 3;
    // SAFETY: only sets a flag on descriptors, and accesses no memory.
    let result = unsafe {
        libc::syscall(
            libc::SYS_close_range,
            FIRST as libc::c_uint,
            libc::c_uint::MAX,
            libc::CLOSE_RANGE_CLOEXEC,
        )
    };
    if result == 0 {
        return;
    }
    // Before Linux 5.11, set the flag on each descriptor that a shell is likely to pass.
    for descriptor in FIRST..4096 {
        // SAFETY: only sets a flag, and fails harmlessly for an invalid descriptor.
        unsafe { libc::fcntl(descriptor, libc::F_SETFD, libc::FD_CLOEXEC) };
    }
}

/// Returns the stdout descriptor and replaces it with `/dev/null`.
///
/// # Errors
/// Fails if stdout is closed or `/dev/null` is missing.
pub fn take_stdout() -> io::Result<OwnedFd> {
    let original = io::stdout().as_fd().try_clone_to_owned()?;
    rustix::stdio::dup2_stdout(OpenOptions::new().write(true).open("/dev/null")?)?;
    Ok(original)
}

/// Returns the stdin descriptor and replaces it with `/dev/null`, so that dropping the result
/// closes the stream.
///
/// # Errors
/// Fails if stdin is closed or `/dev/null` is missing.
pub fn take_stdin() -> io::Result<OwnedFd> {
    let original = io::stdin().as_fd().try_clone_to_owned()?;
    rustix::stdio::dup2_stdin(File::open("/dev/null")?)?;
    Ok(original)
}

/// Creates a close-on-exec pipe, and returns its read and write ends.
///
/// # Errors
/// Fails if the process is out of file descriptors.
pub fn pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    Ok(rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC)?)
}

/// A child's working directory and user, prepared for use between fork and exec.
struct ChildContext {
    directory: CString,
    credentials: Option<UserCredentials>,
}

impl ChildContext {
    fn new(directory: &Path, credentials: Option<UserCredentials>) -> io::Result<Self> {
        Ok(Self { directory: CString::new(directory.as_os_str().as_bytes())?, credentials })
    }

    /// Switches user and directory. Makes only system calls.
    fn apply(&self) -> io::Result<()> {
        if let Some(credentials) = &self.credentials {
            become_user(credentials)?;
        }
        // Enter the directory after the switch, so that the new user's permissions apply.
        Ok(rustix::process::chdir(self.directory.as_c_str())?)
    }
}

/// Switches this process, which must be single-threaded, to `credentials`. Does nothing if it
/// already runs as that non-root user.
fn become_user(credentials: &UserCredentials) -> io::Result<()> {
    let UserCredentials { user, group, groups } = credentials;
    let check = |result| if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
    if *user == crate::user::id() && *user != 0 {
        return Ok(());
    }
    // Set the user last, because changing groups requires root.
    //
    // SAFETY: `setgroups` reads exactly `groups.len()` ids, and the other calls take only integers.
    unsafe {
        check(libc::setgroups(groups.len() as _, groups.as_ptr()))?;
        check(libc::setgid(*group))?;
        check(libc::setuid(*user))
    }
}

/// Makes the kernel kill this process when its parent exits.
fn die_with_parent(parent: u32) -> io::Result<()> {
    use rustix::process::{Signal, getppid, set_parent_process_death_signal};
    set_parent_process_death_signal(Some(Signal::KILL))?;
    // No signal is sent if the parent exited before the call above.
    let current_parent = getppid().map_or(0, |pid| pid.as_raw_nonzero().get().unsigned_abs());
    if current_parent != parent {
        return Err(io::Error::from_raw_os_error(libc::ESRCH));
    }
    Ok(())
}

fn keep_on_exec(descriptor: RawFd) {
    // SAFETY: only clears a flag of a descriptor that the caller keeps open.
    unsafe { libc::fcntl(descriptor, libc::F_SETFD, 0) };
}

fn join_cgroup(procs: RawFd) {
    // SAFETY: writes one byte of a constant to a descriptor that the closure keeps open.
    unsafe { libc::write(procs, b"0".as_ptr().cast(), 1) };
}

/// `action` must be `SIG_DFL` or `SIG_IGN`.
fn set_sigpipe_action(action: libc::sighandler_t) {
    // SAFETY: neither action installs a handler, so nothing of ours runs on the signal.
    unsafe { libc::signal(libc::SIGPIPE, action) };
}

/// Resets all signal actions and clears the signal mask. Ignored signals would otherwise survive
/// exec.
fn reset_signals() {
    for number in 1..=64 {
        // SAFETY: the default action is valid for every signal. The call fails harmlessly for KILL,
        // STOP and unknown numbers.
        unsafe { libc::signal(number, libc::SIG_DFL) };
    }
    // SAFETY: a zeroed set is valid input for `sigemptyset`, and the pointer for the old mask may
    // be null.
    unsafe {
        let mut empty_set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut empty_set);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const empty_set, std::ptr::null_mut());
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn run(script: &str) -> (String, Option<i32>) {
        let (read, write) = pipe().unwrap();
        let spawn = SpawnOptions {
            program: "/bin/sh".into(),
            args: vec!["named".into(), "-c".into(), script.into()],
            environment: vec![("ONLY".into(), "this".into())],
            directory: "/".into(),
            cgroup: None,
            dies_with_parent: true,
            credentials: None,
            open_files: Some(123),
            umask: None,
        };
        let output = ChildStdio { stdin: None, stdout: write.try_clone().unwrap(), stderr: write };
        let pid = spawn.start(output, None).unwrap();
        let mut text = String::new();
        File::from(read).read_to_string(&mut text).unwrap();
        let raw = crate::process::to_pid(pid).unwrap();
        let flags = rustix::process::WaitOptions::empty();
        let (_, status) = rustix::process::waitpid(Some(raw), flags).unwrap().unwrap();
        (text, status.exit_status())
    }

    #[test]
    fn applies_spawn_options() {
        let hard = Command::new("sh").args(["-c", "ulimit -Hn"]).output().unwrap().stdout;
        let hard = String::from_utf8(hard).unwrap();
        let (text, code) = run("echo $0 $ONLY $HOME $PWD $(ulimit -Sn) $(ulimit -Hn); exit 3");
        assert_eq!((text, code), (format!("named this / 123 {hard}"), Some(3)));
    }

    #[test]
    fn does_not_leak_descriptors_or_ignored_signals() {
        // A descriptor that a careless library would leak.
        let leak = rustix::io::dup(File::open("/dev/null").unwrap()).unwrap();
        crate::signal::ignore_write_signals();
        let (text, _) = run("ls /proc/$$/fd; grep SigIgn /proc/$$/status; ps -o pgid= -p $$ | \
            grep -qw $$ && echo leads");
        drop(leak);
        // sh itself may hold its script's descriptor 10; with -c it holds none.
        assert!(text.starts_with("0\n1\n2\n"), "{text}");
        assert!(!text.contains("3\n"), "{text}");
        let (_, ignored) = text.split_once("SigIgn:").unwrap();
        let ignored = ignored.split_whitespace().next().unwrap();
        // The C library reserves signals 32 and 33 and does not allow changing them.
        let ignored = u64::from_str_radix(ignored, 16).unwrap() & !0x1_8000_0000;
        assert_eq!(ignored, 0, "{text}");
        assert!(text.contains("leads"), "{text}");
    }

    #[test]
    fn missing_program_is_not_found() {
        let spawn = SpawnOptions {
            program: "/no/such/program".into(),
            args: vec!["x".into()],
            environment: Vec::new(),
            directory: "/".into(),
            cgroup: None,
            dies_with_parent: false,
            credentials: None,
            open_files: None,
            umask: None,
        };
        let (_read, write) = pipe().unwrap();
        let output = ChildStdio { stdin: None, stdout: write.try_clone().unwrap(), stderr: write };
        assert_eq!(spawn.start(output, None).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn switches_user_before_entering_directory() {
        use std::io::Write;
        use std::os::unix::fs::PermissionsExt;

        if crate::user::id() != 0 {
            // Bypass `eprintln!`, whose output is captured when a test passes.
            let skipped = b"\nSKIPPED: only root can run a process as another user\n\n";
            return io::stderr().write_all(skipped).unwrap();
        }
        let nobody = crate::user::SystemUser::find("nobody").unwrap().unwrap().credentials;
        let dir = tempfile::tempdir().unwrap();
        let run = |mode| {
            std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(mode)).unwrap();
            let mut command = Command::new("/bin/sh");
            command.args(["-c", "id -u; id -g; id -G; pwd"]);
            configure_child(&mut command, dir.path(), Some(nobody.clone())).unwrap().output()
        };
        let text = String::from_utf8(run(0o755).unwrap().stdout).unwrap();
        let UserCredentials { user, group, groups } = &nobody;
        let groups: Vec<_> = groups.iter().map(u32::to_string).collect();
        let expected = format!("{user}\n{group}\n{}\n{}\n", groups.join(" "), dir.path().display());
        assert_eq!(text, expected);
        assert_eq!(run(0o700).unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    }

    #[test]
    fn reports_pid_before_exec() {
        let (read, write) = pipe().unwrap();
        let mut command = Command::new("/no/such/program");
        report_pid(&mut command, write).spawn().unwrap_err();
        drop(command);
        let mut text = String::new();
        File::from(read).read_to_string(&mut text).unwrap();
        let pid: u32 = text.strip_suffix('\n').unwrap().parse().unwrap();
        assert!(pid > 1 && pid != std::process::id(), "{text}");

        let (read, write) = pipe().unwrap();
        drop(read);
        let mut command = Command::new("true");
        assert!(report_pid(&mut command, write).status().unwrap().success());
    }

    #[test]
    fn detached_child_leads_session() {
        let mut command = Command::new("sh");
        command.args(["-c", "ps -o sid= -p $$"]).stdout(Stdio::piped());
        let child = detach(&mut command).spawn().unwrap();
        let pid = child.id();
        let output = child.wait_with_output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), pid.to_string());
    }
}
