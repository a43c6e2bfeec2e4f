//! TCP ports.

use std::collections::BTreeSet;
use std::io;
use std::iter::once;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

use crate::process;

const BACKLOG: i32 = 4096;
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);

/// Listens for clients on other machines. An IPv6 address does not cover IPv4, whatever the system's
/// default. Accepted connections inherit TCP keepalive, which detects clients that have vanished.
///
/// # Errors
/// Fails if the address is in use, privileged or not local.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let family = if address.is_ipv6() { AddressFamily::INET6 } else { AddressFamily::INET };
    let socket = net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, true)?;
    }
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_socket_keepalive(&socket, true)?;
    sockopt::set_tcp_keepidle(&socket, KEEPALIVE_IDLE)?;
    net::bind(&socket, &address)?;
    net::listen(&socket, BACKLOG)?;
    Ok(socket.into())
}

/// Keeps child processes from inheriting the right to bind privileged ports. Applies to this thread
/// and to those that it starts later.
///
/// # Errors
/// Fails if a security policy forbids the change.
pub fn withhold_bind_capability() -> io::Result<()> {
    let mut sets = capabilities(None)?;
    if sets.inheritable.contains(CapabilitySet::NET_BIND_SERVICE) {
        // The kernel then removes it from the ambient set too.
        sets.inheritable.remove(CapabilitySet::NET_BIND_SERVICE);
        set_capabilities(None, sets)?;
    }
    Ok(())
}

/// Gives up this thread's right to bind privileged ports, unless it is root. A user cannot inspect
/// their own process in `/proc` while its main thread has a capability.
///
/// # Errors
/// Fails if a security policy forbids the change.
pub fn drop_bind_capability() -> io::Result<()> {
    let mut sets = capabilities(None)?;
    if crate::user::id() != 0 && sets.permitted.contains(CapabilitySet::NET_BIND_SERVICE) {
        sets.permitted.remove(CapabilitySet::NET_BIND_SERVICE);
        sets.effective.remove(CapabilitySet::NET_BIND_SERVICE);
        set_capabilities(None, sets)?;
    }
    Ok(())
}

/// Returns a loopback port that is free now. The port is not reserved, but the kernel is unlikely
/// to reuse it soon.
///
/// # Errors
/// Fails if all ports are in use.
pub fn free() -> io::Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    Ok(listener.local_addr()?.port())
}

/// Checks that a server could listen on the loopback `port` now.
///
/// # Errors
/// Fails with `AddrInUse` if the port is in use, or with `PermissionDenied` if it is privileged.
pub fn check(port: u16) -> io::Result<()> {
    // The standard library sets `SO_REUSEADDR`, as servers do, so lingering connections do not
    // block the port.
    TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).map(drop)
}

/// Returns the id of this user's process that listens on `port` at any local address, if known.
#[must_use]
pub fn listener_pid(port: u16) -> Option<u32> {
    let (_, inode) = listening_sockets().into_iter().find(|(number, _)| *number == port)?;
    process::find_socket_owner(inode)
}

/// Returns the ports on which a process or its descendants are known to listen.
#[must_use]
pub fn listening_ports(pid: u32) -> BTreeSet<u16> {
    let descendants = process::descendants(pid).into_iter().map(|child| child.process.pid);
    let sockets: Vec<u64> = once(pid).chain(descendants).flat_map(process::sockets).collect();
    let listening = listening_sockets().into_iter().filter(|(_, inode)| sockets.contains(inode));
    listening.map(|(port, _)| port).collect()
}

/// Returns the port and inode of every listening socket.
fn listening_sockets() -> Vec<(u16, u64)> {
    const LISTEN: &str = "0A";
    let entry = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        let (_, port) = fields.nth(1)?.rsplit_once(':')?;
        let state = fields.nth(1)?;
        let inode = fields.nth(5)?.parse().ok()?;
        (state == LISTEN).then_some((u16::from_str_radix(port, 16).ok()?, inode))
    };
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(std::fs::read_to_string);
    let tables = tables.into_iter().flatten();
    tables.flat_map(|table| table.lines().filter_map(entry).collect::<Vec<_>>()).collect()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn detects_port_in_use() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = taken.local_addr().unwrap().port();
        assert_eq!(check(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        assert_ne!(free().unwrap(), port);
        assert_eq!(listener_pid(port), Some(std::process::id()));
        assert!(listening_ports(std::process::id()).contains(&port));
        drop(taken);
        // A child that another test has just forked holds the socket until it executes.
        let deadline = Instant::now() + Duration::from_secs(20);
        while check(port).is_err() {
            assert!(Instant::now() < deadline, "port {port} is still in use");
            std::thread::yield_now();
        }
    }
}
