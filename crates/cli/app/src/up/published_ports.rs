//! Makes room for an app's published ports, and checks that they are open.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::Result;
use synod_cli_session::CliSession;
use synod_client::AdminClient;
use synod_daemon::launch;
use synod_operation::{Failure, FailureKind};
use synod_spec::App;

/// Covers the gateway's next attempt, which gets a port that it has only just closed itself.
const RETRY_TIMEOUT: Duration = Duration::from_millis(2500);

fn addresses(app: &App) -> impl Iterator<Item = &SocketAddr> {
    app.services.values().flat_map(|service| &service.ports).flat_map(|port| &port.publish)
}

pub(super) async fn move_gateway(session: &CliSession, app: &App) -> Result<()> {
    let overlapping = addresses(app)
        .filter(|it| it.ip() == Ipv4Addr::LOCALHOST || it.ip() == Ipv4Addr::UNSPECIFIED);
    let ports: Vec<_> = overlapping.map(SocketAddr::port).collect();
    if ports.is_empty() || session.data_dir.is_remote() {
        return Ok(());
    }
    launch::move_gateway(&session.data_dir, &ports, &session.terminal).await
}

/// Fails if the gateway cannot open one of the app's published ports.
pub(super) async fn check(client: &AdminClient, app: &App) -> Result<()> {
    if addresses(app).next().is_none() {
        return Ok(());
    }
    let prefix = format!("published port of {}/", app.name);
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        let rejected = client.show_health().await?.rejected;
        let Some(port) = rejected.iter().find(|it| it.object.starts_with(&prefix)) else {
            return Ok(());
        };
        if Instant::now() >= deadline {
            let message = format!("the app runs without a {}: {}", port.object, port.reason);
            return Err(Failure::new(FailureKind::Conflict, message).into());
        }
        // The health route has no watch, so poll it.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
