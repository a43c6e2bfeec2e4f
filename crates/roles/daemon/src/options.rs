//! The daemon's settings.

use std::env;
use std::ffi::OsString;
use std::net::IpAddr;

use synod_alerts::AlertOptions;
use synod_k8s::Installation;
use synod_operation::{Failure, FailureKind};

use crate::discovery_settings::DiscoveryOptions;
use crate::zookeeper_settings::ZooKeeperListenerOptions;

/// The settings of a daemon. `synod daemon run --help` documents their formats and defaults.
#[derive(Clone, Debug, Default)]
pub struct DaemonOptions {
    pub gateway_port: Option<u16>,
    pub trusted_proxies: Option<String>,
    pub gateway_listen: Option<String>,
    pub acme_directory: Option<String>,
    pub acme_email: Option<String>,
    pub acme_ca: Option<String>,
    pub api_port: Option<u16>,
    pub flight_recorder: Option<String>,
    pub otlp_endpoint: Option<String>,
    pub otlp_headers: Option<String>,
    pub otlp_compression: Option<String>,
    pub alerts: AlertOptions,
    pub discovery: DiscoveryOptions,
    pub zookeeper: ZooKeeperListenerOptions,
    /// Print the startup result on stdout, and exit once no apps remain.
    pub detached: bool,
    /// Start only if a crashed daemon left its restart file.
    pub successor: bool,
    pub kubernetes: Option<PodEnvironment>,
}

/// Marks a daemon that runs in a Pod of `synod kube install`.
#[derive(Clone, Debug)]
pub struct PodEnvironment {
    pub installation: Installation,
    /// The unspecified address of the Pod's IP family.
    pub listen: IpAddr,
}

impl DaemonOptions {
    /// Reads the settings that a daemon started by this process would inherit.
    pub fn from_env() -> Result<Self, Failure> {
        let port = |name| env_var(name)?.map(|value| parse_port(name, &value)).transpose();
        Ok(Self {
            gateway_port: port("SYNOD_GATEWAY_PORT")?,
            trusted_proxies: env_var("SYNOD_TRUSTED_PROXIES")?,
            gateway_listen: env_var("SYNOD_GATEWAY_LISTEN")?,
            acme_directory: env_var("SYNOD_ACME_DIRECTORY")?,
            acme_email: env_var("SYNOD_ACME_EMAIL")?,
            acme_ca: env_var("SYNOD_ACME_CA")?,
            api_port: port("SYNOD_API_PORT")?,
            flight_recorder: env_var("SYNOD_FLIGHT_RECORDER")?,
            otlp_endpoint: env_var("SYNOD_OTLP_ENDPOINT")?,
            otlp_headers: env_var("SYNOD_OTLP_HEADERS")?,
            otlp_compression: env_var("SYNOD_OTLP_COMPRESSION")?,
            alerts: AlertOptions {
                webhook: env_var("SYNOD_ALERT_WEBHOOK")?,
                authorization: env_var("SYNOD_ALERT_AUTHORIZATION")?,
                after: env_var("SYNOD_ALERT_AFTER")?,
            },
            discovery: DiscoveryOptions {
                listen_consul: env_var("SYNOD_LISTEN_CONSUL")?,
                listen_dns: env_var("SYNOD_LISTEN_DNS")?,
                listen_xds: env_var("SYNOD_LISTEN_XDS")?,
                datacenter: env_var("SYNOD_CONSUL_DATACENTER")?,
                acl: env_var("SYNOD_CONSUL_ACL")?,
                management_token_file: env_var("SYNOD_CONSUL_MANAGEMENT_TOKEN_FILE")?,
                cert: env_var("SYNOD_CONSUL_CERT")?,
                key: env_var("SYNOD_CONSUL_KEY")?,
            },
            zookeeper: ZooKeeperListenerOptions {
                listen: env_var("SYNOD_LISTEN_ZOOKEEPER")?,
                super_digest: env_var("SYNOD_ZOOKEEPER_SUPER_DIGEST")?,
                quota: env_var("SYNOD_ZOOKEEPER_QUOTA")?,
                max_connections: env_var("SYNOD_ZOOKEEPER_MAX_CONNECTIONS")?,
                cert: env_var("SYNOD_ZOOKEEPER_CERT")?,
                key: env_var("SYNOD_ZOOKEEPER_KEY")?,
                client_ca: env_var("SYNOD_ZOOKEEPER_CLIENT_CA")?,
            },
            ..Self::default()
        })
    }
}

fn env_var(name: &str) -> Result<Option<String>, Failure> {
    let value = env::var_os(name).map(OsString::into_string).transpose();
    value.map_err(|_| {
        Failure::new(FailureKind::Usage, format!("{name} is not valid UTF-8; change or unset it"))
    })
}

fn parse_port(name: &str, value: &str) -> Result<u16, Failure> {
    let invalid = |reason: String| {
        let hint = "unset it, or name a port up to 65535, where 0 takes a free one";
        Failure::new(FailureKind::Usage, format!("{name} can't be {value:?}: {reason}; {hint}"))
    };
    let number = value.parse::<i64>().map_err(|error| invalid(error.to_string()))?;
    u16::try_from(number).map_err(|_| invalid(format!("{number} is not in 0..=65535")))
}
