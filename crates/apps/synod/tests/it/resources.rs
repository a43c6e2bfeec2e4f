//! Tests a member's process metrics, TLS failure logging and handling of `EINTR`.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::SystemTime;

use synod_base::ClusterId;
use synod_crypto::ClusterCa;

use crate::as_etcd::issue_certificate;
use crate::home::http_request_to;
use crate::process_cluster::ProcessCluster;
use crate::skipped::skipped;

#[test]
fn metrics_include_cpu_and_start_time() {
    let now = || SystemTime::UNIX_EPOCH.elapsed().expect("clock is after 1970").as_secs_f64();
    let before = now();
    let cluster = ProcessCluster::new(1);
    let address = format!("{}:2379", cluster.address("n1"));
    let value = |name: &str| {
        let (_, page) =
            http_request_to("GET", &address, &address, "/metrics").expect("read response");
        let found = page.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok());
        found.unwrap_or_else(|| panic!("{name} is missing in {page}"))
    };
    // The kernel reports its boot time in whole seconds.
    let start = value("process_start_time_seconds ");
    assert!((before - 2.0..now() + 2.0).contains(&start), "{start} against {before}");
    let cpu = value("process_cpu_seconds_total ");
    cluster.eventually("n1", "CPU time increases", || {
        (value("process_cpu_seconds_total ") > cpu).then_some(())
    });
}

#[test]
fn logs_tls_failures_once_and_ignores_probes() {
    let mut cluster = ProcessCluster::empty();
    let (address, file) = (cluster.address("n1"), cluster.path("server.pem"));
    let authority = ClusterCa::create(ClusterId::new(1)).expect("an authority");
    issue_certificate(&authority, 1, std::slice::from_ref(&address), &file);
    let path = file.to_str().expect("UTF-8 path");
    let url = format!("https://{address}:2379");
    let tls = ["--cert-file", path, "--key-file", path];
    let urls = ["--listen-client-urls", &url, "--advertise-client-urls", &url];
    cluster.start_as_etcd("n1", &["n1"], &[urls, tls].concat());
    cluster.eventually("n1", "the member serves", || {
        cluster.logs("n1").contains("ready to serve").then_some(())
    });
    // Sends `payload`, waits until the member closes the connection, and returns the client's
    // address.
    let send = |payload: &str| {
        let mut client = TcpStream::connect((&*address, 2379)).expect("connect to member");
        let local_addr = client.local_addr().expect("socket is connected");
        client.write_all(payload.as_bytes()).expect("socket is connected");
        let _ = client.shutdown(Shutdown::Write);
        let _ = client.read_to_end(&mut Vec::new());
        local_addr
    };
    send("");
    let refused: Vec<_> = (0..5).map(|_| send("GET /version HTTP/1.1\r\n\r\n")).collect();
    cluster.stop("n1");
    let logs = cluster.logs("n1");
    let lines: Vec<_> = logs.lines().filter(|line| line.contains("TLS handshake failed")).collect();
    let [line] = lines[..] else { panic!("not one line in {logs}") };
    assert!(line.contains("corrupt message"), "{line}");
    assert!(refused.iter().any(|client| line.contains(&client.to_string())), "{line}");
}

#[test]
fn retries_interrupted_system_calls() {
    if !Command::new("strace").arg("true").output().is_ok_and(|output| output.status.success()) {
        return skipped("strace does not work here");
    }
    let mut cluster = ProcessCluster::empty();
    let (program, calls) = (cluster.path("interrupted"), "fallocate,flock,fstatfs");
    // Every other call fails. With `-D`, the member keeps the pid of the spawned process.
    let script = format!(
        "#!/bin/sh\nexec strace -D -f -o /dev/null -e trace={calls} \
         -e inject={calls}:error=EINTR:when=1+2 '{}' \"$@\"\n",
        env!("CARGO_BIN_EXE_synod")
    );
    std::fs::write(&program, script).expect("write file");
    std::fs::set_permissions(&program, PermissionsExt::from_mode(0o700)).expect("set permissions");
    // The first start creates a segment, and the second reopens it.
    for start in 1..=2 {
        cluster.start_with_binary(&program, "n1", &[]);
        cluster.eventually("n1", "the member serves", || {
            (cluster.logs("n1").matches("ready to serve").count() == start).then_some(())
        });
        cluster.stop("n1");
    }
}
