//! What stands in the app for those who are told of events.
//!
//! Events go to services of the app only. So a rehearsal adds one whose instance passes its connections on to the
//! intermediary, which knows where they belong.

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

/// What it is called in the app.
pub const SERVICE: &str = "rehearsal";

/// The service of an app whose manifest is at `path`. By its port, each way leads to an address.
pub(crate) fn service(path: &Path, forwards: &BTreeMap<String, SocketAddr>) -> Result<Service> {
    let program = std::env::current_exe().context("the path of this program is not known")?;
    let mut run = vec![program.to_string_lossy().into_owned(), "relay".to_owned()];
    run.extend(forwards.iter().map(|(port, address)| format!("{port}={address}")));
    // What a manifest has where it says no more.
    let ports: Vec<String> = forwards.keys().map(|port| format!("{port} = \"auto\"")).collect();
    let text = format!(
        "app = \"a\"\n[service.{SERVICE}]\nrun = \"x\"\nports = {{ {} }}",
        ports.join(", ")
    );
    let parsed = synod_manifest::parse(&text, path, &ManifestOptions::default());
    let mut app =
        parsed.map_err(|problems| anyhow!("{SERVICE} can't be described: {problems:?}"))?;
    let service = app.services.remove(SERVICE).context("it was described just now")?;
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
    // It runs until it is told to end.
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
                        // Either side may end it in any way.
                        let _ = copy_bidirectional(&mut from, &mut to).await;
                    }
                });
            }
            Some(_) = connections.join_next() => {}
        }
    }
}
