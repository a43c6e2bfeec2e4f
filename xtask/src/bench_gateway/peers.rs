//! Starts the backend and the other proxies, from the configuration templates in this directory.
//!
//! Each proxy has one worker thread, keeps connections alive on both sides, sets the forwarding
//! headers and writes no access log. On its TLS port, it also limits the rate and passes on a new
//! request id, which is the cheapest equivalent of Synod's trace context.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;

use super::load::{BenchCase, HOST};
use crate::bench_etcd::cluster::free_ports;
use crate::build;
use crate::child::ChildGuard;

pub(super) const ENVOY_ARGS: &str = "--concurrency 1 -l error --disable-hot-restart -c";
pub(super) const NGINX_ARGS: &str = "-e stderr -c";
/// Each proxy's program, the arguments before its configuration file, and that file's template.
const PEERS: [(&str, &str, &str); 3] = [
    ("nginx", NGINX_ARGS, include_str!("nginx.conf")),
    ("haproxy", "-f", include_str!("haproxy.cfg")),
    ("envoy", ENVOY_ARGS, include_str!("envoy.yaml")),
];

pub(super) fn start_all(dir: &Path, cases: &mut Vec<BenchCase>) -> anyhow::Result<Vec<ChildGuard>> {
    create_certificate(dir)?;
    let backend = free_ports(1)?[0];
    let mut children = vec![start("nginx", NGINX_ARGS, &backend_config(dir, backend)?, backend)?];
    for (name, args, template) in PEERS {
        if build::find_program(name).is_none() {
            eprintln!("SKIPPED: {name} is not on PATH; install it to include it");
            continue;
        }
        let ports = free_ports(2)?;
        let (plain, tls) = (ports[0], ports[1]);
        // Envoy selects its parser by the extension, and the others ignore it.
        let file = dir.join(format!("{name}.yaml"));
        fs::write(
            &file,
            fill(template, dir, &[("BACKEND", backend), ("PLAIN", plain), ("TLS", tls)]),
        )?;
        let child = start(name, args, &file, plain)?;
        let pid = child.id();
        cases.extend([BenchCase::plain(name, pid, plain), BenchCase::tls(name, pid, tls)]);
        children.push(child);
    }
    Ok(children)
}

/// Writes the configuration of an nginx that returns a small JSON document.
pub(super) fn backend_config(dir: &Path, port: u16) -> anyhow::Result<PathBuf> {
    let file = dir.join(format!("backend-{port}.conf"));
    fs::write(&file, fill(include_str!("backend.conf"), dir, &[("BACKEND", port)]))?;
    Ok(file)
}

pub(super) fn fill(template: &str, dir: &Path, ports: &[(&str, u16)]) -> String {
    let text = template.replace("@DIR@", &dir.to_string_lossy());
    ports
        .iter()
        .fold(text, |text, (name, port)| text.replace(&format!("@{name}@"), &port.to_string()))
}

pub(super) fn start(
    program: &str,
    args: &str,
    config: &Path,
    port: u16,
) -> anyhow::Result<ChildGuard> {
    let mut command = Command::new(program);
    command.args(args.split(' ')).arg(config);
    ChildGuard::start_and_connect(&mut command, &format!("127.0.0.1:{port}"))
}

pub(super) fn create_certificate(dir: &Path) -> anyhow::Result<()> {
    let args = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN={HOST} \
         -addext subjectAltName=DNS:{HOST} -out cert.pem -keyout cert.pem.key"
    );
    let output = Command::new("openssl").args(args.split(' ')).current_dir(dir).output()?;
    ensure!(output.status.success(), "openssl: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
