//! Tests DNS lookups that hang, and names whose first address is unreachable.
//!
//! Each test re-executes itself in private mount and network namespaces.

use std::io::Write;
use std::net::UdpSocket;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use synod_base::{ClusterId, GroupId, MemberId};
use synod_crypto::MemberIdentity;
use synod_net::{
    MessageBatch, PeerFrame, PeerHandler, PeerRequest, PeerSecurity, PeerTransport,
    TransportOptions,
};

/// Holds the directory of the resolver's configuration inside the namespaces.
const RESOLVER_DIR_ENV: &str = "SYNOD_TEST_RESOLVER";

/// The resolver times out after 30 seconds. A member must give up in less than half of that.
const RESOLV_CONF: &str = "nameserver 127.0.0.1\noptions timeout:30 attempts:1\n";
const TIMEOUT: Duration = Duration::from_secs(15);

/// The IPv6 address is tried first, and drops all packets.
const HOSTS: &str = "fd00::2 two.test\n127.0.0.1 two.test\n";

const SETUP_SCRIPT: &str = r#"
    ip link set lo up && ip link add veth0 type veth peer name veth1 &&
    ip link set veth0 up && ip link set veth1 up && ip -6 address add fd00::1/64 dev veth0 nodad &&
    ip -6 neighbour add fd00::2 lladdr 02:00:00:00:00:02 dev veth0 &&
    mount --bind "$SYNOD_TEST_RESOLVER/resolv.conf" /etc/resolv.conf &&
    mount --bind "$SYNOD_TEST_RESOLVER/hosts" /etc/hosts && exec "$0" "$@""#;

/// Re-executes `test` in the namespaces, where it runs `body`.
fn in_namespaces(test: &str, body: fn()) {
    if std::env::var_os(RESOLVER_DIR_ENV).is_some() {
        return body();
    }
    let resolver_dir = tempfile::tempdir().unwrap();
    std::fs::write(resolver_dir.path().join("resolv.conf"), RESOLV_CONF).unwrap();
    std::fs::write(resolver_dir.path().join("hosts"), HOSTS).unwrap();
    let unshare = |program: &Path, arguments: &[&str]| {
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "--net", "--map-root-user", "sh", "-c", SETUP_SCRIPT])
            .arg(program);
        command
            .args(arguments)
            .env(RESOLVER_DIR_ENV, resolver_dir.path())
            .stdin(Stdio::null())
            .output()
    };
    if !unshare(Path::new("true"), &[]).is_ok_and(|probe| probe.status.success()) {
        // Bypass `eprintln!`, whose output is captured when a test passes.
        return std::io::stderr()
            .write_all(b"\nSKIPPED: no namespaces can be made here\n\n")
            .unwrap();
    }
    let output = unshare(&std::env::current_exe().unwrap(), &["--exact", test, "--nocapture"]);
    let output = output.unwrap();
    let (stdout, stderr) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}{stderr}");
}

struct SenderRecorder(Sender<MemberId>);

impl PeerHandler for SenderRecorder {
    fn on_messages(&self, from: MemberId, _: MessageBatch<'_>) {
        let _ = self.0.send(from);
    }

    fn on_request(&self, _: PeerRequest) {}
}

fn options(member: u64) -> TransportOptions {
    let identity = MemberIdentity { cluster: ClusterId::new(1), member: MemberId::new(member) };
    TransportOptions::new(identity, ([127, 0, 0, 1], 0).into(), PeerSecurity::None)
}

#[test]
fn starts_and_stops_while_dns_hangs() {
    in_namespaces("names::starts_and_stops_while_dns_hangs", || {
        let server = UdpSocket::bind("127.0.0.1:53").unwrap();
        let mut options = options(1);
        options.own_addresses = vec!["own.test:1".to_owned()];
        let started = Instant::now();
        let transport = PeerTransport::bind(options, SenderRecorder(channel().0)).unwrap();
        assert!(started.elapsed() < TIMEOUT, "the start took {:?}", started.elapsed());
        transport.handle().set_peers([(MemberId::new(2), vec!["other.test:1".to_owned()])]);
        let mut query = [0; 512];
        while !query.windows(5).any(|name| name == b"other") {
            server.recv(&mut query).unwrap();
        }
        let stop_started = Instant::now();
        drop(transport);
        assert!(stop_started.elapsed() < TIMEOUT, "the stop took {:?}", stop_started.elapsed());
    });
}

#[test]
fn falls_back_to_next_address() {
    in_namespaces("names::falls_back_to_next_address", || {
        let (sender, received) = channel();
        let two = PeerTransport::bind(options(2), SenderRecorder(sender)).unwrap();
        let one = PeerTransport::bind(options(1), SenderRecorder(channel().0)).unwrap();
        let name = format!("two.test:{}", two.address().port());
        one.handle().set_peers([(MemberId::new(2), vec![name])]);
        let started = Instant::now();
        // Keep sending, because frames are lost until a connection exists.
        while received.recv_timeout(Duration::from_millis(50)).is_err() {
            assert!(started.elapsed() < 2 * TIMEOUT, "{:?}", one.handle().peers());
            one.handle().send(MemberId::new(2), GroupId::new(1), PeerFrame::from_value(&1_u8));
        }
    });
}
