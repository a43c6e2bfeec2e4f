//! The addresses at which a user reaches the gateway.

use synod_api::DaemonInfo;
use synod_k8s::names::{GATEWAY_LOOPBACK_PORT, GATEWAYS};

/// The local port of the suggested `kubectl port-forward`.
const FORWARDED_PORT: u16 = 8080;
const MACHINES_HINT: &str = "URLs with `localhost` or 127.0.0.1 work only on the \
     server. To publish a service, give it a [route.NAME] with a public `host`, and run \
     `SYNOD_GATEWAY_LISTEN=http://0.0.0.0:8000 synod daemon restart` on a gateway node";

/// Returns the port of `localhost` names, and the public listeners.
pub(crate) fn gateway_addresses(info: &DaemonInfo) -> (u16, Vec<String>) {
    if info.kubernetes.is_none() {
        return (info.gateway_port, info.gateway_listen.clone());
    }
    (FORWARDED_PORT, vec!["http://0.0.0.0:80".to_owned(), "https://0.0.0.0:443".to_owned()])
}

/// Explains the URLs of a cluster that is reached with `--context`.
pub(crate) fn remote_url_hint(info: &DaemonInfo) -> String {
    let Some(installation) = &info.kubernetes else { return MACHINES_HINT.to_owned() };
    let kubectl = format!("kubectl -n {}", installation.namespace);
    format!(
        "URLs with `localhost` need `{kubectl} port-forward deployment/{GATEWAYS} \
         {FORWARDED_PORT}:{GATEWAY_LOOPBACK_PORT}`; point other hosts at the address in `{kubectl} \
         get service {GATEWAYS}`"
    )
}
