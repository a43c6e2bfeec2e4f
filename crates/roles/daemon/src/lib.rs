//! The daemon, which runs one machine's components, starting them in order and stopping them in
//! reverse.
//!
//! This crate only wires them together. It opens the store and passes it to the control loop, the
//! gateway, the agent and the admin API. It then waits for a signal, a shutdown request or a
//! component's failure.

mod alerts;
pub mod app_server;
mod automation;
mod components;
pub mod console;
pub mod data_plane;
mod discovery;
mod discovery_settings;
mod duty;
mod events;
mod flight_recorder;
mod gateway_credentials;
mod gateway_port;
pub mod gateway_process;
mod gateway_store;
pub mod launch;
mod listener_settings;
mod measurements;
mod member_tracker;
mod node_store;
mod options;
mod otlp_backend;
pub mod pod;
mod pod_ports;
mod programs;
mod public_settings;
mod removal;
pub mod settings;
mod slow_writes;
mod standby;
pub mod store_handle;
mod telemetry_sink;
mod timeline;
mod trusted_proxies;
mod tunnel_ports;
mod values;
mod worker_api;
mod zookeeper;
mod zookeeper_settings;

use std::io::Write;
use std::process;

use anyhow::Result;
use synod_datadir::{DataDir, start_failure};
use synod_operation::{DirectoryHeldError, Interrupts, kind_of};
use synod_process::{log_to_stderr, runtime, systemd};
use synod_task::Tasks;

use crate::components::DaemonComponents;
use crate::launch::{StartupReport, restart_file};
use crate::standby::{Standby, is_outage};
use crate::store_handle::StoreHandle;
pub use discovery_settings::DiscoveryOptions;
pub use options::{DaemonOptions, PodEnvironment};
pub use removal::is_node_listed;
pub use zookeeper_settings::ZooKeeperListenerOptions;

/// Runs the daemon until shutdown.
pub fn run(data_dir: &DataDir, options: &DaemonOptions) -> Result<()> {
    log_to_stderr(None);
    let outcome = serve(data_dir, options);
    if let Err(error) = &outcome
        && options.detached
    {
        let message = format!("{error:#}");
        print_report(&match error.is::<DirectoryHeldError>() {
            true => StartupReport::Held { message },
            false => StartupReport::Failed { kind: kind_of(error), message },
        });
    }
    outcome.and_then(|()| synod_enroll::reload::exec_if_requested(data_dir))
}

fn serve(data_dir: &DataDir, options: &DaemonOptions) -> Result<()> {
    synod_sys::signal::ignore_write_signals();
    // This is opt-in, because a unit may grant the capability for the services' sake.
    let withholds_bind = std::env::var("SYNOD_WITHHOLD_BIND").is_ok_and(|value| value == "1");
    // This must precede the first thread.
    if withholds_bind && let Err(error) = synod_sys::port::withhold_bind_capability() {
        tracing::warn!(%error, "services may inherit the right to bind privileged ports");
    }
    // A low open file limit is not fatal.
    if let Err(error) = synod_sys::limit::raise_open_files() {
        tracing::warn!(%error, "failed to raise the open file limit");
    }
    data_dir.reject_other_consensus(false)?;
    data_dir.create()?;
    synod_netns::set_data_dir(data_dir.path());
    let _lock = start_failure::lock(data_dir)?;
    if options.successor && !restart_file::exists(data_dir) {
        return Ok(());
    }
    let control = runtime(1, "synod-control")?;
    synod_task::block_on(&control, async {
        let mut interrupts = Interrupts::new()?;
        let standby = Standby { data_dir, options };
        loop {
            let tasks = Tasks::new();
            let Some(handle) = standby.open_store(&mut interrupts, &tasks).await? else {
                return Ok(());
            };
            let result =
                run_components(data_dir, options, &handle, &mut interrupts, withholds_bind, &tasks)
                    .await;
            let (node, is_cluster) = (handle.node.clone(), handle.peers.is_some());
            // After a failed start, this also stops the components that did start.
            tasks.cancel();
            handle.close().await;
            match result {
                Ok(StopCause::Removed) => return standby.run_removed(&node, &mut interrupts).await,
                Err(error) if is_cluster && is_outage(&error) => {
                    standby::pause(&error, &tasks).await;
                }
                result => {
                    tracing::info!("stopped");
                    return result.map(drop);
                }
            }
        }
    })
}

enum StopCause {
    Removed,
    Requested,
}

async fn run_components(
    data_dir: &DataDir,
    options: &DaemonOptions,
    handle: &StoreHandle,
    interrupts: &mut Interrupts,
    withholds_bind: bool,
    tasks: &Tasks,
) -> Result<StopCause> {
    let components = DaemonComponents::start(data_dir, options, handle, tasks.clone()).await;
    let components =
        components.map_err(|error| store_handle::explain_store_error(data_dir, error))?;
    // `synod daemon restart` must be able to read the daemon's environment to detect systemd.
    if withholds_bind && let Err(error) = synod_sys::port::drop_bind_capability() {
        tracing::warn!(%error, "failed to give up the right to bind privileged ports");
    }
    // A daemon that failed to start leaves the restart file unchanged.
    restart_file::on_start(data_dir, options.detached);
    announce_ready(options, &components);
    let result = tokio::select! {
        result = components.wait_for_shutdown(interrupts, handle) => result,
        () = removal::wait(data_dir, handle) => {
            components.stop_removed().await;
            return Ok(StopCause::Removed);
        }
    };
    if !options.detached && !synod_enroll::reload::is_requested(data_dir) {
        systemd::stopping();
    }
    // Remove the restart file before the data plane can notice that the daemon is gone.
    restart_file::on_shutdown(data_dir);
    node_store::extend_liveness(handle).await;
    components.stop().await;
    result.map(|()| StopCause::Requested)
}

fn announce_ready(options: &DaemonOptions, components: &DaemonComponents) {
    if options.detached {
        print_report(&StartupReport::Ready);
    } else {
        eprintln!("{}", components.banner());
        systemd::ready(&format!("gateway on port {}", components.gateway_port()));
    }
    tracing::info!(pid = process::id(), gateway_port = components.gateway_port(), "started");
}

/// Reports the startup result to the command that spawned this daemon.
fn print_report(report: &StartupReport) {
    let line = serde_json::to_string(report).expect("serialize startup report");
    // The command may have exited already.
    let _ = writeln!(std::io::stdout(), "{line}");
}
