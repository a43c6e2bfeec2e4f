//! Validates the next daemon's settings before the running daemon is stopped.

use std::net::{Ipv4Addr, TcpListener};

use anyhow::Result;
use serde_json::Value;
use synod_datadir::DataDir;
use synod_operation::{Failure, FailureKind};
use synod_proxy::PublicListener;

use crate::discovery_settings::{DiscoveryOptions, LISTEN_XDS};
use crate::gateway_port::PortChoice;
use crate::listener_settings::bind_failure;
use crate::options::DaemonOptions;
use crate::public_settings::PublicSettings;
use crate::zookeeper_settings::unsupported_reason;
use crate::{flight_recorder, otlp_backend, trusted_proxies};

/// Fails if a new daemon would reject the environment's settings. `health` comes from the running
/// daemon, whose ports count as free. Without it, ports are not probed, since only the new daemon
/// can identify its own.
pub fn check(data_dir: &DataDir, health: Option<&Value>) -> Result<()> {
    let options = DaemonOptions::from_env()?;
    options.flight_recorder.as_deref().map(flight_recorder::parse).transpose()?;
    options.trusted_proxies.as_deref().map(trusted_proxies::parse).transpose()?;
    otlp_backend::check(&options)?;
    options.alerts.resolve(data_dir)?;
    if let Some(port) =
        options.gateway_port.filter(|port| *port != 0 && options.api_port == Some(*port))
    {
        let message = format!(
            "SYNOD_GATEWAY_PORT and SYNOD_API_PORT are both {port}; choose another for one of them"
        );
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    let public = PublicSettings::load(data_dir, &options)?;
    let discovery = options.discovery.resolve(data_dir)?;
    let xds = options.discovery.xds_address(data_dir)?;
    let zookeeper = options.zookeeper.resolve(data_dir)?;
    let Some(health) = health else { return Ok(()) };
    // These ports stay bound, so that the other probes fail if they name the same port.
    let _zookeeper_ports = zookeeper.map(|settings| settings.probe(data_dir)).transpose()?;
    discovery.map(|settings| settings.probe(data_dir)).transpose()?;
    let current_xds = DiscoveryOptions::default().xds_address(data_dir).ok().flatten();
    if let Some(address) = xds.filter(|address| current_xds != Some(*address)) {
        TcpListener::bind(address).map_err(|error| bind_failure(LISTEN_XDS, address, &error))?;
    }
    let current = health["gateway_listen"].as_array().into_iter().flatten();
    let current: Vec<_> = current.filter_map(|url| PublicListener::parse(url.as_str()?)).collect();
    public.probe(&current)?;
    let port = |port: &Value| port.as_u64().and_then(|port| u16::try_from(port).ok());
    PortChoice::new(data_dir, options.gateway_port, port(&health["gateway_port"]))?;
    // The first release does not report `api_port`.
    if let Some(current) = health.get("api_port").map(port)
        && let Some(requested) = options.api_port.filter(|requested| current != Some(*requested))
        && let Err(error) = TcpListener::bind((Ipv4Addr::LOCALHOST, requested))
    {
        let message = format!(
            "port {requested} for the admin API can't be used ({error}); choose another in SYNOD_API_PORT, where 0 \
             takes a free one"
        );
        return Err(Failure::new(FailureKind::Conflict, message).into());
    }
    Ok(())
}

/// Fails if the environment requests a ZooKeeper listener that a daemon in `data_dir` cannot serve.
///
/// This is not part of [`check`], because a command such as `synod join` must be able to start the
/// daemon without the listener.
pub fn check_zookeeper_support(data_dir: &DataDir) -> Result<()> {
    let options = DaemonOptions::from_env()?;
    if options.zookeeper.listen.as_ref().is_some_and(|listen| !listen.is_empty())
        && let Some(reason) = unsupported_reason(data_dir, options.kubernetes.is_some())?
    {
        return Err(Failure::new(FailureKind::Usage, reason).into());
    }
    Ok(())
}
