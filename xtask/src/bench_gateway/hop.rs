//! Starts two Synod nodes and two Envoys, which each pass requests on over mutual TLS.
//!
//! Both Envoys parse HTTP, as the sidecars of a service mesh do. Synod's receiving node relays bytes.

use std::fs;
use std::path::Path;

use super::gateway::{backend_manifest, gateway_pid_and_port};
use super::load::{BenchCase, HOST};
use super::peers::{ENVOY_ARGS, NGINX_ARGS, backend_config, fill, start};
use crate::bench_etcd::cluster::free_ports;
use crate::build;
use crate::child::ChildGuard;
use crate::daemon::PrivateDaemon;

/// Leaves its cluster on drop.
pub(super) struct BenchNode(PrivateDaemon);

impl BenchNode {
    fn start(dir: &Path, synod: &Path, name: &str, command: &str) -> anyhow::Result<Self> {
        let (node, ports) = (Self(PrivateDaemon::new(synod, &dir.join(name))?), free_ports(3)?);
        let line = format!(
            "{command} --name {name} --advertise 127.0.0.1 --node-port {} --tunnel-port {} \
             --peer-port {}",
            ports[0], ports[1], ports[2]
        );
        node.0.run(&line.split_whitespace().collect::<Vec<_>>())?;
        Ok(node)
    }
}

impl Drop for BenchNode {
    fn drop(&mut self) {
        if let Err(error) = self.0.run(&["cluster", "leave", "--force"]) {
            eprintln!("warning: {error:#}");
        }
    }
}

pub(super) fn start_nodes(
    dir: &Path,
    synod: &Path,
    cases: &mut Vec<BenchCase>,
) -> anyhow::Result<[BenchNode; 2]> {
    let receiver = BenchNode::start(dir, synod, "receiver", "cluster init")?;
    let token = receiver.0.run(&["cluster", "token"])?;
    let caller = BenchNode::start(dir, synod, "caller", &format!("join {token}"))?;
    receiver.0.run(&["node", "label", "caller", "gateway=true"])?;
    let route = format!("[route.r7]\nhost = '{HOST}'\npath = '/r7'\nto = 'backend'");
    // A service without an artifact stays on the node that starts it.
    receiver.0.up("bench", &(backend_manifest(dir, "bench")? + &route), &[])?;
    let (pid, port) = gateway_pid_and_port(&caller.0)?;
    let receiver_pid = Some(gateway_pid_and_port(&receiver.0)?.0);
    cases.push(BenchCase { receiver_pid, ..BenchCase::plain("synod", pid, port) });
    Ok([caller, receiver])
}

pub(super) fn start_envoys(
    dir: &Path,
    cases: &mut Vec<BenchCase>,
) -> anyhow::Result<Vec<ChildGuard>> {
    if build::find_program("envoy").is_none() {
        eprintln!("SKIPPED: envoy is not on PATH; install it to include it");
        return Ok(Vec::new());
    }
    let ports = free_ports(3)?;
    let (backend, plain, tls) = (ports[0], ports[1], ports[2]);
    let start_envoy = |template, port| {
        let file = dir.join(format!("envoy-{port}.yaml"));
        let ports = [("BACKEND", backend), ("PLAIN", plain), ("TLS", tls)];
        fs::write(&file, fill(template, dir, &ports))?;
        start("envoy", ENVOY_ARGS, &file, port)
    };
    let backend = start("nginx", NGINX_ARGS, &backend_config(dir, backend)?, backend)?;
    let receiver = start_envoy(include_str!("envoy_receiver.yaml"), tls)?;
    let caller = start_envoy(include_str!("envoy_caller.yaml"), plain)?;
    let receiver_pid = Some(receiver.id());
    cases.push(BenchCase { receiver_pid, ..BenchCase::plain("envoy", caller.id(), plain) });
    Ok(vec![caller, receiver, backend])
}
