//! Running as a unit of `Type=notify`: the protocol of `sd_notify(3)`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::{env, fs, io};

use synod_sys::process;

const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// Notifies systemd that startup is complete.
pub fn ready(status: &str) {
    notify(&format!("READY=1\nSTATUS={status}"));
}

/// Sets the line that `systemctl status` shows.
pub fn status(status: &str) {
    notify(&format!("STATUS={}", status.replace('\n', " ")));
}

pub fn stopping() {
    notify("STOPPING=1");
}

/// Returns the command that restarts the `Type=notify` unit whose main process is `pid`, if there
/// is one.
pub fn restart_command(pid: u32) -> Option<String> {
    process::env_var(pid, SOCKET_VARIABLE)?;
    process::env_var(pid, "SYSTEMD_EXEC_PID").filter(|main| *main == pid.to_string())?;
    restart_command_from_cgroups(&fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?)
}

fn restart_command_from_cgroups(cgroups: &str) -> Option<String> {
    // The packaged units set `DelegateSubgroup=daemon`.
    let mut paths = cgroups.lines().map(|line| line.trim_end_matches("/daemon"));
    let path = paths.find(|line| line.ends_with(".service"))?;
    let (parent, unit) = path.rsplit_once('/')?;
    let user = if parent.contains("/user@") { " --user" } else { "" };
    Some(format!("systemctl{user} restart {unit}"))
}

fn notify(state: &str) {
    let Some(socket) = env::var_os(SOCKET_VARIABLE).filter(|socket| !socket.is_empty()) else {
        return;
    };
    let send = || UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address(&socket)?);
    if let Err(error) = send() {
        tracing::warn!(%error, "failed to notify systemd");
    }
}

fn address(socket: &OsStr) -> io::Result<SocketAddr> {
    match socket.as_bytes() {
        [b'@', name @ ..] => synod_sys::socket::abstract_address(name),
        _ => SocketAddr::from_pathname(socket),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_unit_in_cgroup() {
        let user =
            "0::/user.slice/user-1000.slice/user@1000.service/app.slice/synod.service/daemon\n";
        let system =
            "4:memory:/\n1:name=systemd:/system.slice/system-synod.slice/synod@shop.service\n";
        assert_eq!(
            restart_command_from_cgroups(user).as_deref(),
            Some("systemctl --user restart synod.service")
        );
        assert_eq!(
            restart_command_from_cgroups(system).as_deref(),
            Some("systemctl restart synod@shop.service")
        );
        assert_eq!(restart_command_from_cgroups("0::/user.slice/session-3.scope\n"), None);
    }
}
