//! Benchmarks the CPU time per message between two members, both ends included. Run it with
//! `cargo bench -p synod-net`.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Instant;

use synod_base::{ClusterId, GroupId, MemberId};
use synod_crypto::{ClusterCa, MemberCredentials, MemberIdentity, MemberKey};
use synod_net::{
    MessageBatch, PeerFrame, PeerHandler, PeerRequest, PeerSecurity, PeerTransport,
    TransportOptions,
};

const MESSAGE_LEN: usize = 300;
const ROUND_TRIPS: usize = 50_000;
const ONE_WAY_MESSAGES: usize = 1_000_000;
/// The number of messages in flight. It is below the send queue's limit, so that none is dropped.
const WINDOW: usize = 2048;

struct CountingHandler(Sender<usize>);

impl PeerHandler for CountingHandler {
    fn on_messages(&self, _from: MemberId, messages: MessageBatch<'_>) {
        let _ = self.0.send(messages.count());
    }

    fn on_request(&self, _request: PeerRequest) {}
}

fn main() {
    let authority = ClusterCa::create(ClusterId::new(1)).expect("an authority");
    measure("plain", |_| PeerSecurity::LoopbackOnly);
    measure("tls", |member| {
        PeerSecurity::MemberCertificates(Arc::new(credentials(&authority, member)))
    });
}

fn credentials(authority: &ClusterCa, member: MemberId) -> MemberCredentials {
    let key = MemberKey::create().expect("a key");
    let request = key.request().expect("a request");
    let issued = authority.issue(member, &request, &[]).expect("a certificate");
    key.with_certificates(issued).expect("credentials")
}

fn start(
    id: u64,
    security: &impl Fn(MemberId) -> PeerSecurity,
) -> (PeerTransport, Receiver<usize>) {
    let member = MemberId::new(id);
    let identity = MemberIdentity { cluster: ClusterId::new(1), member };
    let (sender, received) = channel();
    let options = TransportOptions::new(identity, ([127, 0, 0, 1], 0).into(), security(member));
    (PeerTransport::bind(options, CountingHandler(sender)).expect("a free port"), received)
}

fn measure(name: &str, security: impl Fn(MemberId) -> PeerSecurity) {
    let ((one, one_received), (two, two_received)) = (start(1, &security), start(2, &security));
    let (one_handle, two_handle) = (one.handle(), two.handle());
    one_handle.set_peers([(MemberId::new(2), vec![two.address().to_string()])]);
    two_handle.set_peers([(MemberId::new(1), vec![one.address().to_string()])]);
    let echo = std::thread::spawn(move || {
        for _ in 0..=ROUND_TRIPS {
            two_received.recv().expect("a message");
            send(&two_handle, 1);
        }
        two_received
    });
    let round_trip = || {
        send(&one_handle, 2);
        one_received.recv().expect("receive echo");
    };
    round_trip();
    report(&format!("{name}/round-trip/{MESSAGE_LEN}"), ROUND_TRIPS, || {
        (0..ROUND_TRIPS).for_each(|_| round_trip());
    });
    let received = echo.join().expect("echo thread panicked");
    report(&format!("{name}/one-way/{MESSAGE_LEN}"), ONE_WAY_MESSAGES, || {
        let mut in_flight = 0;
        for _ in 0..ONE_WAY_MESSAGES {
            while in_flight >= WINDOW {
                in_flight -= received.recv().expect("messages");
            }
            send(&one_handle, 2);
            in_flight += 1;
        }
        while in_flight > 0 {
            in_flight -= received.recv().expect("messages");
        }
    });
}

fn send(handle: &synod_net::TransportHandle, to: u64) {
    let mut frame = PeerFrame::new();
    frame.extend_from_slice(&[7; MESSAGE_LEN]);
    assert!(handle.send(MemberId::new(to), GroupId::new(1), frame), "frame was dropped");
}

fn report(name: &str, count: usize, run: impl FnOnce()) {
    let (started, cpu) = (Instant::now(), cpu_micros());
    run();
    let wall = started.elapsed().as_secs_f64() * 1e6 / count as f64;
    let cpu = (cpu_micros() - cpu) / count as f64;
    println!("{name}: {wall:.2} us, {cpu:.2} us of CPU each");
}

fn cpu_micros() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // User and system time are the fields 14 and 15, in hundredths of a second; the second field
    // is the name in brackets.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() * 1e4
}
