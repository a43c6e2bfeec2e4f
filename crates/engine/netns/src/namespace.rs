//! Creates a namespace with its address, route and packet rules.

use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, thread};

use crate::address::{INSTANCE_ADDRESSES, RESOLVER};
use crate::netlink::{self, NetlinkMessage};
use crate::syn_queue::{SynQueue, Verdict};

/// The port for redirected connections and DNS queries. The container cannot use it, so it is
/// an unusual one above the ephemeral range.
const RELAY: SocketAddrV4 = SocketAddrV4::new(*RESOLVER.ip(), 65_011);

const SYSCTLS: [(&str, &str); 5] = [
    // As in Docker, any user may listen on any port.
    ("ipv4/ip_unprivileged_port_start", "0"),
    // Loopback delays no packets, so TIME-WAIT would only use up ports.
    ("ipv4/tcp_max_tw_buckets", "0"),
    ("netfilter/nf_conntrack_tcp_timeout_time_wait", "1"),
    // A half-closed connection would lose its redirection after a quiet minute. This is the time
    // that an established one gets.
    ("netfilter/nf_conntrack_tcp_timeout_close_wait", "432000"),
    ("netfilter/nf_conntrack_tcp_timeout_fin_wait", "432000"),
];

/// The relay's sockets in the namespace, all non-blocking.
pub(crate) struct RelaySockets {
    pub(crate) queue: OwnedFd,
    pub(crate) listener: TcpListener,
    pub(crate) dns: UdpSocket,
}

/// Moves this thread into a new namespace. Returns its path, which is valid while the thread runs.
pub(crate) fn enter(
    address: Ipv4Addr,
    listens_on_loopback: bool,
) -> io::Result<(PathBuf, RelaySockets)> {
    synod_sys::namespace::unshare_network().map_err(explain(
        "create a network namespace",
        "allow them (sysctl user.max_net_namespaces)",
    ))?;
    add_address_and_route(address)?;
    let queue = SynQueue::bind()
        .map_err(explain("open a packet queue", "run `modprobe nfnetlink_queue` as root"))?;
    load_rules(&find_iptables()?, &rules(address, listens_on_loopback)).map_err(explain(
        "load the container's packet rules",
        "run `modprobe -a xt_NFQUEUE xt_mark xt_nat ipt_REJECT` as root",
    ))?;
    for (name, value) in SYSCTLS {
        // These files are read-only if Synod itself runs in a container.
        let _ = fs::write(Path::new("/proc/sys/net").join(name), value);
    }
    let (listener, dns) = (synod_sys::port::listen(RELAY.into())?, UdpSocket::bind(RELAY)?);
    listener.set_nonblocking(true)?;
    dns.set_nonblocking(true)?;
    let path = fs::canonicalize("/proc/thread-self")?.join("ns/net");
    Ok((path, RelaySockets { queue, listener, dns }))
}

/// Creates a namespace and discards it. The caller must be root of its user namespace.
pub fn check_support() -> io::Result<()> {
    let check =
        thread::Builder::new().spawn(|| enter(*INSTANCE_ADDRESSES.start(), false).map(drop))?;
    check.join().map_err(|_| io::ErrorKind::Other)?
}

/// Finds `iptables-restore`, which is often outside an ordinary user's `PATH`.
pub fn find_iptables() -> io::Result<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let directories = ["/usr/sbin".into(), "/sbin".into()].into_iter();
    let directories = directories.chain(env::split_paths(&path).filter(|it| it.is_absolute()));
    let mut programs = directories.map(|directory| directory.join("iptables-restore"));
    let found = programs.find(|program| program.is_file());
    found
        .ok_or_else(|| io::Error::other("iptables-restore is not installed"))
        .map_err(explain("create a container's network", "install the package iptables"))
}

fn explain(action: &str, remedy: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| {
        io::Error::other(format!(
            "cannot {action}: {error}; {remedy}, or set network = \"host\" without mesh"
        ))
    }
}

/// Equals `ip address add ADDRESS/32 dev lo; ip route add local default dev lo src ADDRESS`. The
/// route makes every address local, so a socket can be bound to its caller's address.
fn add_address_and_route(address: Ipv4Addr) -> io::Result<()> {
    const AF_INET: u8 = 2;
    const IFA_LOCAL: u16 = 2;
    const RTA_OIF: u16 = 4;
    const RTA_PREFSRC: u16 = 7;
    const RTM_NEWADDR: u16 = 20;
    const RTM_NEWROUTE: u16 = 24;
    const RTN_LOCAL: u8 = 2;
    const RTPROT_STATIC: u8 = 4;
    const RT_SCOPE_HOST: u8 = 254;
    const RT_TABLE_LOCAL: u8 = 255;
    const LOOPBACK_INDEX: [u8; 4] = 1_u32.to_ne_bytes();

    let socket = netlink::socket(None)?;
    NetlinkMessage::new(RTM_NEWADDR, &[[AF_INET, 32, 0, 0], LOOPBACK_INDEX].concat())
        .attribute(IFA_LOCAL, &address.octets())
        .create(&socket)?;
    let local = [RT_TABLE_LOCAL, RTPROT_STATIC, RT_SCOPE_HOST, RTN_LOCAL];
    NetlinkMessage::new(RTM_NEWROUTE, &[[AF_INET, 0, 0, 0], local, [0; 4]].concat())
        .attribute(RTA_OIF, &LOOPBACK_INDEX)
        .attribute(RTA_PREFSRC, &address.octets())
        .create(&socket)
}

/// Connections to `address`, which include all incoming ones, skip the queue. The rules only steer
/// traffic: a container that removes them reaches nothing.
fn rules(address: Ipv4Addr, listens_on_loopback: bool) -> String {
    let (refuse, redirect) = (Verdict::Refuse as u32, Verdict::Redirect as u32);
    let resolver = RESOLVER.ip();
    // A plain process sees its callers as loopback with or without the mesh. Redis requires that.
    let to_loopback = format!(
        "-A OUTPUT -d {address} -p tcp -j DNAT --to-destination 127.0.0.1
-A POSTROUTING -s 10.212.0.0/16 -d 127.0.0.1 -p tcp -j SNAT --to-source 127.0.0.1
"
    );
    let incoming = if listens_on_loopback { &to_loopback } else { "" };
    format!(
        "*mangle
-A OUTPUT ! -d {address} -p tcp --syn -j NFQUEUE --queue-num 0
COMMIT
*nat
-A OUTPUT -p tcp -m mark --mark {redirect} -j DNAT --to-destination {RELAY}
-A OUTPUT -d {resolver} -p udp --dport 53 -j DNAT --to-destination {RELAY}
{incoming}COMMIT
*filter
-A OUTPUT -p tcp -m mark --mark {refuse} -j REJECT --reject-with tcp-reset
-A OUTPUT -p tcp -j ACCEPT
-A OUTPUT -d 127.0.0.0/8,{address} -j ACCEPT
-A OUTPUT -d 10.212.0.0/16 -p icmp -j ACCEPT
-A OUTPUT -j REJECT
COMMIT
"
    )
}

/// The child inherits the namespace of this thread.
fn load_rules(program: &Path, rules: &str) -> io::Result<()> {
    let (reader, mut writer) = io::pipe()?;
    writer.write_all(rules.as_bytes())?;
    drop(writer);
    let mut command = Command::new(program);
    // The default lock file of legacy iptables belongs to root and to all namespaces.
    command.env_clear().env("XTABLES_LOCKFILE", "/proc/self/ns/net");
    let output = command.stdin(reader).output()?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr).trim().replace('\n', " ");
    Err(io::Error::other(format!("{message} ({})", output.status)))
}
