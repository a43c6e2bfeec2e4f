//! The files with which clients find this front.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::proto::{HTTP_PROTOCOL_OPTIONS, TYPE_URL_PREFIX};

/// The key of the node's metadata with the port at which Envoy accepts requests.
pub(crate) const PORT_KEY: &str = "synod.port";

/// Returns the configuration of an Envoy that accepts requests at `port` on loopback.
#[must_use]
pub fn envoy_bootstrap(server: SocketAddr, id: &str, port: u16) -> Value {
    let ads = json!({ "ads": {}, "resource_api_version": "V3" });
    let address = json!({ "address": server.ip(), "port_value": server.port() });
    let endpoint = json!({ "endpoint": { "address": { "socket_address": address } } });
    let http2 = json!({
        "@type": format!("{TYPE_URL_PREFIX}{HTTP_PROTOCOL_OPTIONS}"),
        "explicit_http_config": { "http2_protocol_options": {} },
    });
    // By default, Envoy rejects the patterns of all but the shortest closed routes and queries.
    let limits = json!({ "re2.max_program_size.error_level": 32_768 });
    json!({
        "node": { "id": id, "cluster": "synod", "metadata": { PORT_KEY: port } },
        "dynamic_resources": {
            "ads_config": {
                "api_type": "GRPC",
                "transport_api_version": "V3",
                "set_node_on_first_message_only": true,
                "grpc_services": [{ "envoy_grpc": { "cluster_name": "synod" } }],
            },
            "cds_config": ads,
            "lds_config": ads,
        },
        "static_resources": { "clusters": [{
            "name": "synod",
            "load_assignment": {
                "cluster_name": "synod",
                "endpoints": [{ "lb_endpoints": [endpoint] }],
            },
            "typed_extension_protocol_options": { HTTP_PROTOCOL_OPTIONS: http2 },
        }] },
        "layered_runtime": { "layers": [{ "name": "synod", "static_layer": limits }] },
    })
}

/// Returns the content of the file that `GRPC_XDS_BOOTSTRAP` names.
#[must_use]
pub fn grpc_bootstrap(server: SocketAddr, id: &str) -> Value {
    json!({
        "node": { "id": id, "cluster": "synod" },
        "xds_servers": [{
            "server_uri": server,
            "channel_creds": [{ "type": "insecure" }],
            "server_features": ["xds_v3"],
        }],
    })
}
