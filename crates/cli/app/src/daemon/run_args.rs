//! The flags of `synod daemon run`.

use clap::Args;
use synod_alerts::AlertOptions;
use synod_daemon::{DaemonOptions, DiscoveryOptions, ZooKeeperListenerOptions};

/// The daemon's settings.
#[derive(Clone, Debug, Args)]
pub(crate) struct RunArgs {
    /// The gateway's port; 0 picks a free port [default: the previous daemon's port, else 8080,
    /// else a free port]
    #[arg(long, value_name = "PORT", env = "SYNOD_GATEWAY_PORT")]
    gateway_port: Option<u16>,

    /// Keep the X-Forwarded-* and Forwarded headers from these proxies, such as 127.0.0.1; empty
    /// for none [default: the previous daemon's list]
    #[arg(long, value_name = "ADDRESS[/BITS],...", env = "SYNOD_TRUSTED_PROXIES")]
    trusted_proxies: Option<String>,

    /// Serve declared routes at these addresses, such as http://0.0.0.0:80,https://0.0.0.0:443;
    /// empty for none [default: the previous daemon's list]
    #[arg(long, value_name = "URL,...", env = "SYNOD_GATEWAY_LISTEN")]
    gateway_listen: Option<String>,

    /// Order certificates from this ACME directory; empty for Let's Encrypt [default: the previous
    /// daemon's directory]
    #[arg(long, value_name = "URL", env = "SYNOD_ACME_DIRECTORY")]
    acme_directory: Option<String>,

    /// The contact address of the ACME account [default: the previous daemon's address]
    #[arg(long, value_name = "EMAIL", env = "SYNOD_ACME_EMAIL")]
    acme_email: Option<String>,

    /// Trust these PEM roots for the ACME directory; empty for the system's [default: the previous
    /// daemon's file]
    #[arg(long, value_name = "FILE", env = "SYNOD_ACME_CA")]
    acme_ca: Option<String>,

    /// Also serve the admin API on this loopback port; 0 picks a free port. Clients authenticate
    /// with the token in the data directory's api.token
    #[arg(long, value_name = "PORT", env = "SYNOD_API_PORT")]
    api_port: Option<u16>,

    /// Record the store's latest inputs, up to this size (64KiB to 1GiB); if the store fails,
    /// `synod lab replay` replays them [default: off]
    #[arg(long, value_name = "SIZE", env = "SYNOD_FLIGHT_RECORDER")]
    flight_recorder: Option<String>,

    /// Forward traces, logs and metrics to this OTLP backend, such as http://host:4318; empty for
    /// none [default: the previous daemon's backend]
    #[arg(long, value_name = "URL", env = "SYNOD_OTLP_ENDPOINT")]
    otlp_endpoint: Option<String>,

    /// Headers to send to the OTLP backend, in the format of OTEL_EXPORTER_OTLP_HEADERS
    #[arg(long, value_name = "NAME=VALUE,...", env = "SYNOD_OTLP_HEADERS", hide_env_values = true)]
    otlp_headers: Option<String>,

    /// Compression of requests to the OTLP backend: gzip or none [default: none]
    #[arg(long, value_name = "NAME", env = "SYNOD_OTLP_COMPRESSION")]
    otlp_compression: Option<String>,

    /// Post lasting problems to this URL; empty for none [default: the previous daemon's URL]
    #[arg(long, value_name = "URL", env = "SYNOD_ALERT_WEBHOOK", hide_env_values = true)]
    alert_webhook: Option<String>,

    /// The Authorization header for the alert webhook
    #[arg(long, value_name = "VALUE", env = "SYNOD_ALERT_AUTHORIZATION", hide_env_values = true)]
    alert_authorization: Option<String>,

    /// How long a problem must last to start an alert [default: the previous daemon's, else 1m]
    #[arg(long, value_name = "DURATION", env = "SYNOD_ALERT_AFTER")]
    alert_after: Option<String>,

    /// Serve Consul's HTTP API at these addresses, such as 127.0.0.1:8500; empty for none
    /// [default: the previous daemon's list]
    #[arg(long, value_name = "ADDRESS,...", env = "SYNOD_LISTEN_CONSUL")]
    listen_consul: Option<String>,

    /// Serve DNS for .consul and .synod at these addresses, such as 127.0.0.1:8600; empty for none
    /// [default: the previous daemon's list]
    #[arg(long, value_name = "ADDRESS,...", env = "SYNOD_LISTEN_DNS")]
    listen_dns: Option<String>,

    /// Serve xDS to Envoy and gRPC clients at this loopback address, such as 127.0.0.1:18000; empty
    /// for none [default: the previous daemon's address]
    #[arg(long, value_name = "ADDRESS", env = "SYNOD_LISTEN_XDS")]
    listen_xds: Option<String>,

    /// The datacenter's name in Consul's API and DNS [default: the previous daemon's, else dc1]
    #[arg(long, value_name = "NAME", env = "SYNOD_CONSUL_DATACENTER")]
    consul_datacenter: Option<String>,

    /// Check Consul's ACL tokens, and `deny` or `allow` what no rule covers; empty for no ACLs
    /// [default: the previous daemon's policy]
    #[arg(long, value_name = "POLICY", env = "SYNOD_CONSUL_ACL")]
    consul_acl: Option<String>,

    /// Accept the token in this file as a management token for Consul's API [default: the previous
    /// daemon's file]
    #[arg(long, value_name = "FILE", env = "SYNOD_CONSUL_MANAGEMENT_TOKEN_FILE")]
    consul_management_token_file: Option<String>,

    /// Serve Consul's API with this PEM certificate, except at http:// addresses [default: the
    /// previous daemon's file]
    #[arg(long, value_name = "FILE", env = "SYNOD_CONSUL_CERT")]
    consul_cert: Option<String>,

    /// The private key of --consul-cert [default: the previous daemon's file]
    #[arg(long, value_name = "FILE", env = "SYNOD_CONSUL_KEY")]
    consul_key: Option<String>,

    /// Serve ZooKeeper's protocol at these addresses, such as 127.0.0.1:2181; empty for none
    /// [default: the previous daemon's list]
    #[arg(long, value_name = "ADDRESS,...", env = "SYNOD_LISTEN_ZOOKEEPER")]
    listen_zookeeper: Option<String>,

    /// The digest identity that bypasses ZooKeeper's ACLs; empty for none [default: the previous
    /// daemon's identity]
    #[arg(
        long,
        value_name = "USER:DIGEST",
        env = "SYNOD_ZOOKEEPER_SUPER_DIGEST",
        hide_env_values = true
    )]
    zookeeper_super_digest: Option<String>,

    /// Limit the size of ZooKeeper's tree, or `none` [default: the previous limit, else 2GiB]
    #[arg(long, value_name = "SIZE", env = "SYNOD_ZOOKEEPER_QUOTA")]
    zookeeper_quota: Option<String>,

    /// Limit the ZooKeeper connections of one client address; 0 for no limit [default: the previous
    /// daemon's limit, else 60]
    #[arg(long, value_name = "COUNT", env = "SYNOD_ZOOKEEPER_MAX_CONNECTIONS")]
    zookeeper_max_connections: Option<String>,

    /// Serve ZooKeeper's protocol with this PEM certificate, except at tcp:// addresses [default: the
    /// previous daemon's file]
    #[arg(long, value_name = "FILE", env = "SYNOD_ZOOKEEPER_CERT")]
    zookeeper_cert: Option<String>,

    /// The private key of --zookeeper-cert [default: the previous daemon's file]
    #[arg(long, value_name = "FILE", env = "SYNOD_ZOOKEEPER_KEY")]
    zookeeper_key: Option<String>,

    /// Require ZooKeeper's TLS clients to have a certificate from these PEM roots [default: the
    /// previous daemon's file]
    #[arg(long, value_name = "FILE", env = "SYNOD_ZOOKEEPER_CLIENT_CA")]
    zookeeper_client_ca: Option<String>,

    /// Run in the background: report the start on stdout, and exit with the last app
    #[arg(long, hide = true)]
    detached: bool,

    /// Take over from a daemon that died, unless that was cancelled
    #[arg(long, hide = true)]
    successor: bool,
}

impl From<RunArgs> for DaemonOptions {
    fn from(args: RunArgs) -> Self {
        Self {
            gateway_port: args.gateway_port,
            trusted_proxies: args.trusted_proxies,
            gateway_listen: args.gateway_listen,
            acme_directory: args.acme_directory,
            acme_email: args.acme_email,
            acme_ca: args.acme_ca,
            api_port: args.api_port,
            flight_recorder: args.flight_recorder,
            otlp_endpoint: args.otlp_endpoint,
            otlp_headers: args.otlp_headers,
            otlp_compression: args.otlp_compression,
            alerts: AlertOptions {
                webhook: args.alert_webhook,
                authorization: args.alert_authorization,
                after: args.alert_after,
            },
            discovery: DiscoveryOptions {
                listen_consul: args.listen_consul,
                listen_dns: args.listen_dns,
                listen_xds: args.listen_xds,
                datacenter: args.consul_datacenter,
                acl: args.consul_acl,
                management_token_file: args.consul_management_token_file,
                cert: args.consul_cert,
                key: args.consul_key,
            },
            zookeeper: ZooKeeperListenerOptions {
                listen: args.listen_zookeeper,
                super_digest: args.zookeeper_super_digest,
                quota: args.zookeeper_quota,
                max_connections: args.zookeeper_max_connections,
                cert: args.zookeeper_cert,
                key: args.zookeeper_key,
                client_ca: args.zookeeper_client_ca,
            },
            detached: args.detached,
            successor: args.successor,
            kubernetes: None,
        }
    }
}
