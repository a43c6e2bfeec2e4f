//! Checks whether this machine and user can run containers.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs};

use synod_sys::user_namespace;

use crate::container::enter_namespaces;
use crate::{HELPER_COMMAND, init, mounts};

/// The variable that selects the runtime, by name or absolute path.
const RUNTIME_VARIABLE: &str = "SYNOD_OCI_RUNTIME";

/// Returns the path of crun or runc.
///
/// # Errors
/// Names the program or the subordinate ids that are missing, and the remedy.
pub fn find_runtime() -> io::Result<PathBuf> {
    let program = find_program()?;
    user_namespace::check()?;
    Ok(program)
}

/// Returns a message with a remedy for each missing requirement. Tries the kernel's features in a
/// child process, so this executable must serve [`HELPER_COMMAND`].
#[must_use]
pub fn missing_support() -> Vec<String> {
    let mut missing = messages([find_program(), synod_netns::find_iptables()]);
    match Command::new("/proc/self/exe").args([HELPER_COMMAND, "--check"]).output() {
        Ok(output) if output.status.success() => {
            missing.extend(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned));
        }
        Ok(output) => missing.push(format!("cannot check the kernel: {}", output.status)),
        Err(error) => missing.push(format!("cannot check the kernel: {error}")),
    }
    missing
}

/// Like [`missing_support`], but only looks for programs and subordinate ids.
#[must_use]
pub fn missing_programs() -> Vec<String> {
    messages([find_runtime(), synod_netns::find_iptables()])
}

fn messages(programs: [io::Result<PathBuf>; 2]) -> Vec<String> {
    programs.into_iter().filter_map(Result::err).map(|error| error.to_string()).collect()
}

/// Prints one line for each kernel feature that does not work.
pub(crate) fn check_main() -> ExitCode {
    let mut results = vec![enter_namespaces()];
    if results[0].is_ok() {
        results.extend(synod_netns::find_iptables().map(|_| synod_netns::check_support()));
        let scratch = Path::new("/tmp");
        let overlay = |()| mounts::mount_overlay(&[], &scratch.join("layer"), scratch);
        results.push(mounts::mount_tmpfs(scratch).and_then(overlay));
    }
    if fs::read_to_string("/proc/self/status").is_ok_and(|status| !status.contains("Seccomp:")) {
        let message = "the kernel lacks seccomp; use one with CONFIG_SECCOMP_FILTER";
        results.push(Err(io::Error::other(message)));
    }
    for error in results.into_iter().filter_map(Result::err) {
        let _ = writeln!(io::stdout(), "{}", error.to_string().replace('\n', " "));
    }
    ExitCode::SUCCESS
}

fn find_program() -> io::Result<PathBuf> {
    if init::PROGRAM.is_empty() {
        return Err(io::Error::other("containers need an x86-64 or arm64 machine"));
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let find = |name: &str| {
        let directories = env::split_paths(&path).chain(["/usr/bin", "/usr/sbin"].map(Into::into));
        directories.map(|it| it.join(name)).find(|file| file.is_absolute() && file.is_file())
    };
    let found = match env::var(RUNTIME_VARIABLE) {
        Ok(name) if !name.is_empty() => find(&name).ok_or(format!(
            "{RUNTIME_VARIABLE} names {name:?}, which is not installed; install it, or unset the variable"
        )),
        // crun starts a container in half the time.
        _ => find("crun").or_else(|| find("runc")).ok_or_else(|| {
            "containers need crun or runc, and neither is installed; install the package crun".into()
        }),
    };
    found.map_err(io::Error::other)
}
