//! Starts Synod's gateway as a user would, with default metrics and traces.

use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use super::load::{BenchCase, HOST, TOKEN_KEY};
use super::peers::backend_config;
use crate::bench_etcd::cluster::free_ports;
use crate::daemon::PrivateDaemon;

/// An app is one record in the store, which limits its size.
const ROUTES_PER_APP: usize = 2000;

/// Starts a gateway with `routes` path prefixes on one host.
pub(super) fn start_plain(
    dir: &Path,
    synod: &Path,
    name: &'static str,
    routes: usize,
    cases: &mut Vec<BenchCase>,
) -> anyhow::Result<PrivateDaemon> {
    let daemon = PrivateDaemon::new(synod, &dir.join(format!("synod-{}", cases.len())))?;
    for first in (0..routes).step_by(ROUTES_PER_APP) {
        let app = format!("bench-{first}");
        let mut manifest = backend_manifest(dir, &app)?;
        for n in first..routes.min(first + ROUTES_PER_APP) {
            writeln!(manifest, "[route.r{n}]\nhost = '{HOST}'\npath = '/r{n}'\nto = 'backend'")?;
        }
        daemon.up(&app, &manifest, &[])?;
    }
    let (pid, port) = gateway_pid_and_port(&daemon)?;
    cases.push(BenchCase::plain(name, pid, port));
    Ok(daemon)
}

/// Starts a gateway with a TLS listener and two rate-limited routes. One of them requires a JWT.
pub(super) fn start_public(
    dir: &Path,
    synod: &Path,
    cases: &mut Vec<BenchCase>,
) -> anyhow::Result<PrivateDaemon> {
    let daemon = PrivateDaemon::new(synod, &dir.join("synod-public"))?;
    let port = free_ports(1)?[0];
    let mut start = Command::new(synod);
    start.args(["daemon", "start"]).envs(daemon.env());
    let output = start.env("SYNOD_GATEWAY_LISTEN", format!("https://127.0.0.1:{port}")).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    fs::write(dir.join("token.key"), TOKEN_KEY)?;
    let route = format!(
        "host = '{HOST}'\nto = 'backend'\ntls = {{ cert = 'secret.cert', key = 'secret.key' }}\n\
         rate = {{ limit = '1000000/s', by = 'address' }}"
    );
    let manifest = format!(
        "{}[secret.cert]\nfile = '../../cert.pem'\n[secret.key]\nfile = '../../cert.pem.key'\n\
         [secret.token]\nfile = '../../token.key'\n\
         [route.open]\npath = '/r7'\n{route}\n[route.jwt]\npath = '/r8'\n{route}\n\
         auth.jwt = {{ secret = 'secret.token', issuer = 'bench', audience = 'bench' }}",
        backend_manifest(dir, "bench")?
    );
    daemon.up("bench", &manifest, &[])?;
    let open = BenchCase::tls("synod", gateway_pid_and_port(&daemon)?.0, port);
    cases.extend([open, BenchCase { name: "synod, cached JWT", prefix: "/r8", ..open }]);
    Ok(daemon)
}

pub(super) fn backend_manifest(dir: &Path, app: &str) -> anyhow::Result<String> {
    let port = free_ports(1)?[0];
    Ok(format!(
        "app = '{app}'\n[service.backend]\nrun = ['nginx', '-e', 'stderr', '-c', '{}']\n\
         ports.http = {port}\n",
        backend_config(dir, port)?.display()
    ))
}

/// Returns the process that proxies, and its loopback port. In release 0.1.0, that is the daemon.
pub(super) fn gateway_pid_and_port(daemon: &PrivateDaemon) -> anyhow::Result<(u32, u16)> {
    let status = daemon.run(&["daemon", "status", "--output", "json"])?;
    let health = &serde_json::from_str::<serde_json::Value>(&status)?["health"];
    let flag = format!("\0--control\0{}/", daemon.dir().display());
    let gateway = fs::read_dir("/proc")?.flatten().find(|process| {
        fs::read_to_string(process.path().join("cmdline")).is_ok_and(|line| line.contains(&flag))
    });
    let pid = gateway.and_then(|process| process.file_name().to_str()?.parse().ok());
    let pid = pid.or(health["pid"].as_u64()).context("the status has no pid")?;
    let port = health["gateway_port"].as_u64().context("the status has no port")?;
    Ok((pid.try_into()?, port.try_into()?))
}
