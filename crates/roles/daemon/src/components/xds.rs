//! The xDS front, which a daemon serves if `SYNOD_LISTEN_XDS` is set.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use anyhow::Result;
use axum::routing::get;
use axum::{Json, Router};
use synod_api::RejectedObject;
use synod_operation::{Failure, FailureKind};
use synod_serve::{ConnectionLimit, FrontListener, FrontServer};
use synod_store::Revision;
use synod_task::TaskKind;
use synod_xds::{STATUS_PATH, XdsServer};
use tokio::sync::watch;

use super::StartContext;
use crate::data_plane::DataPlaneHandle;
use crate::discovery_settings::LISTEN_XDS;
use crate::listener_settings::bind_failure;

const CONNECTIONS_MAX: usize = 1024;

/// The server, if xDS is on.
#[derive(Clone)]
pub(super) struct XdsFront(Option<XdsServer>);

impl XdsFront {
    pub(super) fn start(context: &StartContext<'_>, data_plane: &DataPlaneHandle) -> Result<Self> {
        let StartContext { data_dir, options, store_handle, metrics, front_tasks, .. } = context;
        let Some(address) = options.discovery.xds_address(data_dir)? else { return Ok(Self(None)) };
        if options.kubernetes.is_some() {
            let message = format!("xDS is not available on Kubernetes; unset {LISTEN_XDS}");
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        let server = XdsServer::new(address, front_tasks.clone());
        let limit = ConnectionLimit::new(CONNECTIONS_MAX);
        FrontServer::new("xds", [listen(address)?], &limit, server.clone())
            .start(metrics, front_tasks);
        let (store, node) = (Arc::clone(&data_plane.store), store_handle.node.clone());
        // The agent waits for this task, so it must stop after the agent.
        let follow = server.clone().follow(store, node, data_plane.view().applied());
        context.tasks.spawn(TaskKind::long_running("xds"), follow);
        Ok(Self(Some(server)))
    }

    /// See [`XdsServer::drained`].
    pub(super) fn drained(&self) -> Option<watch::Receiver<Revision>> {
        self.0.as_ref().map(XdsServer::drained)
    }

    pub(super) fn routes(&self) -> Router {
        let server = self.0.clone();
        let status = || async move { Json(server.map(|it| it.status()).unwrap_or_default()) };
        Router::new().route(STATUS_PATH, get(status))
    }

    /// Returns the updates that clients have rejected.
    pub(super) fn rejected(&self) -> impl Iterator<Item = RejectedObject> {
        self.0.iter().flat_map(XdsServer::clients).flat_map(|client| {
            client.rejected.into_iter().map(move |rejection| RejectedObject {
                object: format!("the {} for xDS client {}", rejection.resources, client.id),
                reason: format!("the client reports: {}; see `synod xds status`", rejection.reason),
            })
        })
    }
}

fn listen(address: SocketAddr) -> Result<FrontListener> {
    let socket = TcpListener::bind(address).map_err(|it| bind_failure(LISTEN_XDS, address, &it))?;
    Ok(FrontListener::inherited(socket.into())?)
}
