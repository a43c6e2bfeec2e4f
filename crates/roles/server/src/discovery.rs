//! The listeners for Consul's API and DNS.

use std::net::IpAddr;
use std::sync::Arc;

use anyhow::Result;
use synod_consul::{
    AclConfig, AgentInfo, ConsulApi, ConsulFront, ConsulOptions, read_management_token,
};
use synod_dns::{DnsListener, DnsOptions};
use synod_member::split_url;
use synod_operation::{Failure, FailureKind};
use synod_serve::{FrontListener, FrontServer};
use synod_store::{Cluster, Store};

use crate::config::{AclDefault, DiscoveryConfig, MemberConfig, usage_error};
use crate::fronts::ServerFronts;

/// Bound listeners. Their clients wait until [`serve`](Self::serve) has a quorum.
pub(crate) struct DiscoveryFronts {
    consul: Vec<FrontListener>,
    dns: Vec<DnsListener>,
    agent: AgentInfo,
    options: ConsulOptions,
}

impl DiscoveryFronts {
    /// Returns `None` if neither listener is configured.
    pub(crate) async fn open(config: &MemberConfig, fronts: &ServerFronts) -> Result<Option<Self>> {
        let Some(discovery) = &config.discovery else { return Ok(None) };
        let token_file = discovery.management_token_file.as_deref();
        let management_token =
            token_file.map(read_management_token).transpose().map_err(usage_error)?;
        let consul = fronts.bind_for_clients(&discovery.listen_consul).await?;
        let mut dns = Vec::new();
        for address in &discovery.listen_dns {
            dns.push(DnsListener::bind(*address).await.map_err(|error| {
                let message =
                    format!("cannot serve DNS at {address}: {error}; nothing was started");
                Failure::new(FailureKind::Conflict, message)
            })?);
        }
        let agent = AgentInfo {
            node: config.name.clone(),
            address: node_address(config, discovery),
            is_server: true,
        };
        let options = ConsulOptions {
            datacenter: discovery.datacenter.clone(),
            acl: discovery
                .acl
                .map(|acl| AclConfig { default_allow: acl == AclDefault::Allow, management_token }),
            agent: Some(agent.clone()),
        };
        Ok(Some(Self { consul, dns, agent, options }))
    }

    pub(crate) async fn serve(
        self,
        store: Arc<dyn Store>,
        cluster: Arc<dyn Cluster>,
        fronts: &ServerFronts,
    ) -> Result<()> {
        let ServerFronts { tasks, metrics, host_names, client_limit, .. } = fronts;
        let api = ConsulApi::start(store, cluster, self.options.clone(), tasks).await?;
        for listener in self.dns {
            tracing::info!(address = %listener.address(), "serving DNS");
            let acl = api.acl().clone();
            let options = DnsOptions {
                catalog: api.catalog().clone(),
                datacenter: self.options.datacenter.clone(),
                node: self.agent.node.clone(),
                anonymous: Arc::new(move || acl.anonymous()),
            };
            listener.start(options, metrics, tasks);
        }
        for address in self.consul.iter().filter_map(FrontListener::address) {
            tracing::info!(%address, "serving Consul's API");
        }
        let front = ConsulFront::new(Arc::new(api), self.agent, tasks).with_host_names(host_names);
        FrontServer::new("consul", self.consul, client_limit, front).start(metrics, tasks);
        Ok(())
    }
}

/// Returns the member's first address that other machines can reach, or else loopback.
fn node_address(config: &MemberConfig, discovery: &DiscoveryConfig) -> String {
    let urls = config.advertise_peer.iter().chain(&config.advertise_client);
    let advertised = urls.filter_map(|url| Some(split_url(url).ok()?.0.to_owned()));
    let bound =
        discovery.listen_consul.iter().map(|listen| &listen.address).chain(&discovery.listen_dns);
    let is_reachable = |host: &String| match host.parse::<IpAddr>() {
        Ok(ip) => !ip.is_loopback() && !ip.is_unspecified(),
        Err(_) => host != "localhost",
    };
    let mut hosts = advertised.chain(bound.map(|address| address.ip().to_string()));
    hosts.find(is_reachable).unwrap_or_else(|| "127.0.0.1".into())
}
