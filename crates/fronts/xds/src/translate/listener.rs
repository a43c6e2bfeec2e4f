//! Builds listeners, each of which names the route configuration of the same name.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use super::ALL_HOSTS;
use crate::proto::{
    Any, ApiListener, ConfigSource, Filter, FilterChain, HttpConnectionManager, Listener, Rds,
    UpgradeConfig,
};
use crate::resource::{XdsResource, XdsType};

/// Returns the listener of a gRPC client's target.
pub(super) fn api(name: &str) -> Arc<XdsResource> {
    let listener = Listener {
        name: name.to_owned(),
        api_listener: Some(ApiListener { api_listener: Some(connection_manager(name)) }),
        ..Listener::default()
    };
    XdsResource::new(XdsType::Lds, &listener, Vec::new())
}

/// Returns Envoy's listener. It is on loopback, because it also serves the services' own hosts.
pub(super) fn socket(port: u16) -> Arc<XdsResource> {
    let filter = Filter { name: "http".into(), typed_config: Some(connection_manager(ALL_HOSTS)) };
    let listener = Listener {
        name: ALL_HOSTS.into(),
        address: Some(SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()),
        filter_chains: vec![FilterChain { filters: vec![filter] }],
        api_listener: None,
        // A second Envoy on the port must fail instead of taking half of the connections.
        enable_reuse_port: Some(false),
    };
    XdsResource::new(XdsType::Lds, &listener, Vec::new())
}

fn connection_manager(name: &str) -> Any {
    let router = Any::new("envoy.extensions.filters.http.router.v3.Router", &());
    let manager = HttpConnectionManager {
        stat_prefix: ALL_HOSTS.into(),
        rds: Some(Rds { config_source: Some(ConfigSource::ADS), route_config_name: name.into() }),
        http_filters: vec![Filter { name: "router".into(), typed_config: Some(router) }],
        use_remote_address: Some(true),
        upgrade_configs: vec![UpgradeConfig { upgrade_type: "websocket".into() }],
        // Routes set their own timeouts.
        stream_idle_timeout: Some(Duration::ZERO.into()),
        normalize_path: Some(true),
        strip_trailing_host_dot: true,
    };
    let type_name =
        "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";
    Any::new(type_name, &manager)
}
