//! A relay service that stands in for the targets of events and saga steps.
//!
//! Synod delivers only to services of the app. A rehearsal therefore adds a service that forwards
//! its connections to the fault proxy, which knows the real targets.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use synod_agent::variable_name;
use synod_manifest::ManifestOptions;
use synod_spec::{Service, Template};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The relay's service name.
pub const SERVICE: &str = "rehearsal";

/// Returns the relay's service for the manifest at `path`. `forwards` maps its port names to proxy
/// addresses.
pub(crate) fn service(path: &Path, forwards: &BTreeMap<String, SocketAddr>) -> Result<Service> {
    let program = std::env::current_exe().context("failed to locate the current executable")?;
    let mut run = vec![program.to_string_lossy().into_owned(), "relay".to_owned()];
    run.extend(forwards.iter().map(|(port, address)| format!("{port}={address}")));
    // Parse a minimal manifest to get the defaults.
    let ports: Vec<String> = forwards.keys().map(|port| format!("{port} = \"auto\"")).collect();
    let text = format!(
        "app = \"a\"\n[service.{SERVICE}]\nrun = \"x\"\nports = {{ {} }}",
        ports.join(", ")
    );
    let parsed = synod_manifest::parse(&text, path, &ManifestOptions::default());
    let mut app =
        parsed.map_err(|problems| anyhow!("failed to define service {SERVICE}: {problems:?}"))?;
    let service =
        app.services.remove(SERVICE).context("the generated manifest lacks the relay service")?;
    let run = run.iter().map(|word| Template::literal(word)).collect();
    Ok(Service { run, ..service })
}

/// Forwards the connections of each named port to its address, until the process is stopped.
pub async fn run(targets: &[(String, SocketAddr)]) -> Result<()> {
    let mut forwards = JoinSet::new();
    for (name, address) in targets {
        let variable = format!("PORT_{}", variable_name(name));
        let port = std::env::var(&variable).ok().and_then(|port| port.parse::<u16>().ok());
        let port = port.with_context(|| format!("{variable} is not set"))?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        forwards.spawn(forward_connections(listener, *address));
    }
    while forwards.join_next().await.is_some() {}
    Ok(())
}

async fn forward_connections(listener: TcpListener, to: SocketAddr) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let Ok((mut from, _)) = accepted else { continue };
                connections.spawn(async move {
                    if let Ok(mut to) = TcpStream::connect(to).await {
                        // Either side may close or reset the connection.
                        let _ = copy_bidirectional(&mut from, &mut to).await;
                    }
                });
            }
            Some(_) = connections.join_next() => {}
        }
    }
}
