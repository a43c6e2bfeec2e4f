//! What a member takes of its machine, and what it tells the operator of that.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::SystemTime;

use synod_base::ClusterId;
use synod_crypto::ClusterCa;

use crate::as_etcd::issue;
use crate::fleet::Fleet;
use crate::home::ask_at;
use crate::skipped::skipped;

#[test]
fn metrics_tell_cpu_time_and_the_start() {
    let now = || SystemTime::UNIX_EPOCH.elapsed().expect("it is later").as_secs_f64();
    let before = now();
    let fleet = Fleet::new(1);
    let address = format!("{}:2379", fleet.address("n1"));
    let value = |name: &str| {
        let (_, page) = ask_at("GET", &address, &address, "/metrics").expect("it answers");
        let found = page.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok());
        found.unwrap_or_else(|| panic!("{name} is missing in {page}"))
    };
    // The system tells its boot in whole seconds.
    let start = value("process_start_time_seconds ");
    assert!((before - 2.0..now() + 2.0).contains(&start), "{start} against {before}");
    let cpu = value("process_cpu_seconds_total ");
    fleet.eventually("n1", "it uses CPU time", || {
        (value("process_cpu_seconds_total ") > cpu).then_some(())
    });
}

#[test]
fn refused_tls_clients_are_logged_once_with_the_reason_and_probes_are_not() {
    let mut fleet = Fleet::empty();
    let (address, file) = (fleet.address("n1"), fleet.path("server.pem"));
    let authority = ClusterCa::create(ClusterId::new(1)).expect("an authority");
    issue(&authority, 1, std::slice::from_ref(&address), &file);
    let path = file.to_str().expect("temporary paths are text");
    let url = format!("https://{address}:2379");
    let tls = ["--cert-file", path, "--key-file", path];
    let urls = ["--listen-client-urls", &url, "--advertise-client-urls", &url];
    fleet.start_as_etcd("n1", &["n1"], &[urls, tls].concat());
    fleet.eventually("n1", "it serves", || {
        fleet.told("n1").contains("ready to serve").then_some(())
    });
    // Says this, waits until the member hangs up, and answers its own address.
    let say = |words: &str| {
        let mut client = TcpStream::connect((&*address, 2379)).expect("it listens");
        let own = client.local_addr().expect("it is connected");
        client.write_all(words.as_bytes()).expect("it is connected");
        let _ = client.shutdown(Shutdown::Write);
        let _ = client.read_to_end(&mut Vec::new());
        own
    };
    say("");
    let refused: Vec<_> = (0..5).map(|_| say("GET /version HTTP/1.1\r\n\r\n")).collect();
    fleet.stop("n1");
    let told = fleet.told("n1");
    let lines: Vec<_> = told.lines().filter(|line| line.contains("TLS handshake failed")).collect();
    let [line] = lines[..] else { panic!("not one line in {told}") };
    assert!(line.contains("corrupt message"), "{line}");
    assert!(refused.iter().any(|client| line.contains(&client.to_string())), "{line}");
}

#[test]
fn interrupted_system_calls_are_tried_again() {
    if !Command::new("strace").arg("true").output().is_ok_and(|ran| ran.status.success()) {
        return skipped("strace does not work here");
    }
    let mut fleet = Fleet::empty();
    let (program, calls) = (fleet.path("interrupted"), "fallocate,flock,fstatfs");
    // Every other call fails. With -D the member stays the process that was started.
    let script = format!(
        "#!/bin/sh\nexec strace -D -f -o /dev/null -e trace={calls} \
         -e inject={calls}:error=EINTR:when=1+2 '{}' \"$@\"\n",
        env!("CARGO_BIN_EXE_synod")
    );
    std::fs::write(&program, script).expect("it is written");
    std::fs::set_permissions(&program, PermissionsExt::from_mode(0o700)).expect("it is ours");
    // The first start makes a segment, and the second goes on in it.
    for start in 1..=2 {
        fleet.start_by(&program, "n1", &[]);
        fleet.eventually("n1", "it serves", || {
            (fleet.told("n1").matches("ready to serve").count() == start).then_some(())
        });
        fleet.stop("n1");
    }
}
