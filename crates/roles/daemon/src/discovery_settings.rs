//! The settings of Consul's API, DNS and xDS. An unset one keeps the previous daemon's value, and
//! an empty one returns to the default.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use synod_consul::{
    AclConfig, DEFAULT_DATACENTER, check_exposure, parse_datacenter, read_management_token,
};
use synod_crypto::{ClientAuth, server_config};
use synod_datadir::{DataDir, StoreChoice};
use synod_operation::{Failure, FailureKind};
use tokio_rustls::rustls::ServerConfig;

use crate::listener_settings::{self, absolute, bind_failure, items, parse_address, usage};

pub(crate) const LISTEN_CONSUL: &str = "SYNOD_LISTEN_CONSUL";
pub(crate) const LISTEN_DNS: &str = "SYNOD_LISTEN_DNS";
pub(crate) const LISTEN_XDS: &str = "SYNOD_LISTEN_XDS";
const FILE: &str = "discovery.json";

/// The settings as text. `synod daemon run --help` documents them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveryOptions {
    pub listen_consul: Option<String>,
    pub listen_dns: Option<String>,
    pub listen_xds: Option<String>,
    pub datacenter: Option<String>,
    pub acl: Option<String>,
    pub management_token_file: Option<String>,
    pub cert: Option<String>,
    pub key: Option<String>,
}

#[derive(Clone)]
pub(crate) struct DiscoverySettings {
    pub(crate) consul: Vec<ConsulListener>,
    pub(crate) dns: Vec<SocketAddr>,
    pub(crate) datacenter: String,
    pub(crate) acl: Option<AclConfig>,
}

#[derive(Clone)]
pub(crate) struct ConsulListener {
    pub(crate) address: SocketAddr,
    pub(crate) tls: Option<Arc<ServerConfig>>,
}

impl DiscoveryOptions {
    /// Returns `None` if neither Consul's API nor DNS is configured.
    pub(crate) fn resolve(&self, data_dir: &DataDir) -> Result<Option<DiscoverySettings>> {
        let Some(settings) = self.or(&Self::load(data_dir)?).parse()? else { return Ok(None) };
        if let StoreChoice::External(url) = StoreChoice::load(data_dir)?
            && url.is_etcd()
        {
            let message = format!(
                "Consul's API and DNS are not available with an etcd:// store; set {LISTEN_CONSUL} \
                 and {LISTEN_DNS} to empty values, or use another store"
            );
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        Ok(Some(settings))
    }

    /// Returns the address of the xDS front, if it is on.
    pub(crate) fn xds_address(&self, data_dir: &DataDir) -> Result<Option<SocketAddr>> {
        let Some(text) = self.or(&Self::load(data_dir)?).listen_xds else { return Ok(None) };
        let address = parse_address(LISTEN_XDS, &text)?;
        if !address.ip().is_loopback() {
            let problem = "xDS has no authentication and lists loopback ports; listen on 127.0.0.1";
            return Err(usage(LISTEN_XDS, problem).into());
        }
        Ok(Some(address))
    }

    /// Saves the configured values for the next daemon.
    pub(crate) fn save(&self, data_dir: &DataDir) -> Result<()> {
        let saved = Self::load(data_dir)?;
        listener_settings::save(data_dir, FILE, &self.or(&saved), &saved)
    }

    fn load(data_dir: &DataDir) -> Result<Self> {
        listener_settings::load(data_dir, FILE)
    }

    fn or(&self, saved: &Self) -> Self {
        let choose = |field: fn(&Self) -> &Option<String>| {
            listener_settings::choose(field(self).as_deref(), field(saved).as_deref())
        };
        Self {
            listen_consul: choose(|it| &it.listen_consul),
            listen_dns: choose(|it| &it.listen_dns),
            listen_xds: choose(|it| &it.listen_xds),
            datacenter: choose(|it| &it.datacenter),
            acl: choose(|it| &it.acl),
            management_token_file: choose(|it| &it.management_token_file),
            cert: choose(|it| &it.cert),
            key: choose(|it| &it.key),
        }
    }

    fn parse(&self) -> Result<Option<DiscoverySettings>, Failure> {
        if self.listen_consul.is_none() && self.listen_dns.is_none() {
            return Ok(None);
        }
        let (acl, tls) = (self.parse_acl()?, self.read_tls()?);
        let denies_by_default = acl.as_ref().is_some_and(|acl| !acl.default_allow);
        let consul = items(self.listen_consul.as_deref())
            .map(|text| ConsulListener::parse(text, tls.clone(), denies_by_default));
        let dns = items(self.listen_dns.as_deref()).map(|text| parse_address(LISTEN_DNS, text));
        let datacenter = parse_datacenter(self.datacenter.as_deref().unwrap_or(DEFAULT_DATACENTER));
        Ok(Some(DiscoverySettings {
            consul: consul.collect::<Result<_, _>>()?,
            dns: dns.collect::<Result<_, _>>()?,
            datacenter: datacenter.map_err(|rule| usage("SYNOD_CONSUL_DATACENTER", rule))?,
            acl,
        }))
    }

    fn parse_acl(&self) -> Result<Option<AclConfig>, Failure> {
        const TOKEN_FILE: &str = "SYNOD_CONSUL_MANAGEMENT_TOKEN_FILE";
        let file = absolute(TOKEN_FILE, self.management_token_file.as_deref())?;
        let default_allow = match self.acl.as_deref() {
            Some("allow") => true,
            Some("deny") => false,
            Some(_) => return Err(usage("SYNOD_CONSUL_ACL", "use deny, allow, or an empty value")),
            None if file.is_some() => {
                return Err(usage(TOKEN_FILE, "set SYNOD_CONSUL_ACL too, or use an empty value"));
            }
            None => return Ok(None),
        };
        let token = file.map(read_management_token).transpose();
        Ok(Some(AclConfig {
            default_allow,
            management_token: token.map_err(|error| usage(TOKEN_FILE, error))?,
        }))
    }

    fn read_tls(&self) -> Result<Option<Arc<ServerConfig>>, Failure> {
        const BOTH: &str = "SYNOD_CONSUL_CERT and SYNOD_CONSUL_KEY";
        match (absolute(BOTH, self.cert.as_deref())?, absolute(BOTH, self.key.as_deref())?) {
            (Some(cert), Some(key)) => {
                server_config(cert, key, ClientAuth::Disabled, &["h2", "http/1.1"])
                    .map(Some)
                    .map_err(|error| usage(BOTH, anyhow::Error::new(error)))
            }
            (None, None) => Ok(None),
            _ => Err(usage(BOTH, "set both or neither")),
        }
    }
}

impl DiscoverySettings {
    /// Fails unless each port is free or belongs to the running daemon.
    pub(crate) fn probe(&self, data_dir: &DataDir) -> Result<()> {
        let saved = DiscoveryOptions::load(data_dir)?;
        let is_new = |address: &SocketAddr| {
            let mut current =
                items(saved.listen_consul.as_deref()).chain(items(saved.listen_dns.as_deref()));
            !current.any(|text| text.ends_with(&format!(":{}", address.port())))
        };
        for address in self.consul.iter().map(|listener| listener.address).filter(is_new) {
            TcpListener::bind(address)
                .map_err(|error| bind_failure(LISTEN_CONSUL, address, &error))?;
        }
        for address in self.dns.iter().copied().filter(is_new) {
            let bound = TcpListener::bind(address).and_then(|_| UdpSocket::bind(address));
            bound.map_err(|error| bind_failure(LISTEN_DNS, address, &error))?;
        }
        Ok(())
    }
}

impl ConsulListener {
    fn parse(
        text: &str,
        tls: Option<Arc<ServerConfig>>,
        denies_by_default: bool,
    ) -> Result<Self, Failure> {
        let (address, tls) = match text.split_once("://") {
            Some(("http", address)) => (address, None),
            Some(("https", _)) if tls.is_none() => {
                return Err(usage(
                    LISTEN_CONSUL,
                    "https needs SYNOD_CONSUL_CERT and SYNOD_CONSUL_KEY",
                ));
            }
            Some(("https", address)) => (address, tls),
            _ => (text, tls),
        };
        let address = parse_address(LISTEN_CONSUL, address)?;
        check_exposure(address, tls.is_some(), denies_by_default).map_err(|risk| {
            let message = format!(
                "{risk}; set SYNOD_CONSUL_CERT, SYNOD_CONSUL_KEY and SYNOD_CONSUL_ACL=deny, or \
                 listen on 127.0.0.1"
            );
            Failure::new(FailureKind::Denied, message)
        })?;
        Ok(Self { address, tls })
    }
}
