//! Translates etcd's flags into a member's configuration.

use std::time::Duration;

use synod_keyspace::HistoryBudget;
use synod_member::{FEATURE_LEVEL, InitialCluster};
use synod_operation::Failure;
use synod_server::budgets::{by_age, by_revisions};
use synod_server::config::{
    BootstrapMode, ClientTlsFiles, EtcdLimits, InsecureListenPolicy, JoinConfig, ListenAddress,
    MemberConfig, PeerTlsFiles, RaftTiming, usage_error,
};

use super::flags::EtcdFlags;

/// The etcd version that is reported to clients and tools.
const VERSION: &str = "3.6.14";

/// Returns the output of `etcd --version`. Tools parse the first line.
pub(crate) fn version() -> String {
    format!("etcd Version: {VERSION}\nServed by: synod {}", env!("CARGO_PKG_VERSION"))
}

pub(crate) fn from_flags(flags: &EtcdFlags) -> Result<MemberConfig, Failure> {
    let name = flags.get("name").unwrap_or("default").to_owned();
    let data_dir = match flags.get("data-dir") {
        Some(dir) => dir.into(),
        None => format!("{name}.etcd").into(),
    };
    let listen =
        |flag: &str, default: &str| ListenAddress::parse_all(flags.get(flag).unwrap_or(default));
    let listen_client = listen("listen-client-urls", "http://localhost:2379")?;
    let mut listen_peer = listen("listen-peer-urls", "http://localhost:2380")?;
    let listen_metrics = flags
        .get("listen-metrics-urls")
        .map(ListenAddress::parse_all)
        .transpose()?
        .unwrap_or_default();
    let advertised = |flag: &str, listens: &[ListenAddress]| match flags.get(flag) {
        Some(urls) => urls.split(',').map(|url| url.trim().to_owned()).collect(),
        None => listens.iter().map(ListenAddress::url).collect::<Vec<String>>(),
    };
    let advertise_peer = advertised("initial-advertise-peer-urls", &listen_peer);
    let advertise_client = advertised("advertise-client-urls", &listen_client);
    let start = bootstrap_mode(flags, &name, &advertise_peer)?;
    let peer_tls = peer_tls(flags, &start, &mut listen_peer)?;
    let millis = |flag: &str, default: Duration| {
        let value = flags.number::<u64>(flag)?;
        Ok::<Duration, Failure>(value.map_or(default, Duration::from_millis))
    };
    let defaults = RaftTiming::default();
    MemberConfig {
        bootstrap_mode: start,
        listen_client,
        listen_peer,
        listen_metrics,
        listen_native: Vec::new(),
        advertise_client,
        advertise_peer,
        client_tls: tls_files(flags, "", flags.is_set("client-cert-auth")?)?,
        peer_tls,
        creates_authority: false,
        is_moved: flags.is_set("moved")?,
        forces_new_cluster: flags.is_set("force-new-cluster")?,
        insecure_listen: InsecureListenPolicy::Warn,
        timing: RaftTiming {
            heartbeat: millis("heartbeat-interval", defaults.heartbeat)?,
            election: millis("election-timeout", defaults.election)?,
            ..defaults
        },
        limits: limits(flags)?,
        feature_level: FEATURE_LEVEL,
        signing_key: None,
        native_socket: None,
        discovery: None,
        zookeeper: None,
        name,
        data_dir,
    }
    .check()
}

fn bootstrap_mode(
    flags: &EtcdFlags,
    name: &str,
    advertise_peer: &[String],
) -> Result<BootstrapMode, Failure> {
    let token = flags.get("initial-cluster-token").unwrap_or("etcd-cluster");
    let single_member = || {
        let pairs: Vec<String> = advertise_peer.iter().map(|url| format!("{name}={url}")).collect();
        pairs.join(",")
    };
    let members = flags.get("initial-cluster").map_or_else(single_member, str::to_owned);
    let cluster = InitialCluster::parse(token, &members).map_err(|e| usage_error(e.to_string()))?;
    match flags.get("initial-cluster-state") {
        None | Some("new") => {
            cluster.bootstrap_config(name).map_err(|error| usage_error(error.to_string()))?;
            Ok(BootstrapMode::New(cluster))
        }
        Some("existing") => {
            let others = cluster.members().filter(|(other, _)| *other != name);
            let peers = others.flat_map(|(_, urls)| urls).collect();
            Ok(BootstrapMode::Join(JoinConfig { peers, token: None, may_add: false }))
        }
        Some(other) => Err(usage_error(format!(
            "--initial-cluster-state must be new or existing, not {other:?}"
        ))),
    }
}

/// Returns the TLS files for peer connections. The CA is required, because it identifies members.
fn peer_tls(
    flags: &EtcdFlags,
    start: &BootstrapMode,
    listen: &mut Vec<ListenAddress>,
) -> Result<Option<PeerTlsFiles>, Failure> {
    let is_single_member =
        matches!(start, BootstrapMode::New(cluster) if cluster.members().count() == 1);
    match tls_files(flags, "peer-", flags.is_set("peer-client-cert-auth")?)? {
        Some(ClientTlsFiles { certificate, key, client_ca: Some(ca) }) => {
            Ok(Some(PeerTlsFiles { certificate, key, ca }))
        }
        Some(_) if is_single_member => {
            // A single member has no peers, and without a CA its peer port would be open to anyone.
            listen.clear();
            Ok(None)
        }
        None if listen.iter().all(|listen| !listen.is_tls) => Ok(None),
        _ => Err(usage_error(
            "peer TLS requires --peer-cert-file, --peer-key-file and --peer-trusted-ca-file".into(),
        )),
    }
}

fn tls_files(
    flags: &EtcdFlags,
    prefix: &str,
    requires_client_cert: bool,
) -> Result<Option<ClientTlsFiles>, Failure> {
    let file = |name: &str| flags.get(&format!("{prefix}{name}"));
    let client_ca = file("trusted-ca-file").map(Into::into);
    if requires_client_cert && client_ca.is_none() {
        return Err(usage_error(format!(
            "--{prefix}client-cert-auth needs --{prefix}trusted-ca-file"
        )));
    }
    match (file("cert-file"), file("key-file")) {
        // As in etcd, a CA requires client certificates even without `--client-cert-auth`.
        (Some(certificate), Some(key)) => {
            Ok(Some(ClientTlsFiles { certificate: certificate.into(), key: key.into(), client_ca }))
        }
        (None, None) => Ok(None),
        _ => Err(usage_error(format!(
            "--{prefix}cert-file and --{prefix}key-file must be given together"
        ))),
    }
}

fn limits(flags: &EtcdFlags) -> Result<EtcdLimits, Failure> {
    let quota = flags.number::<i64>("quota-backend-bytes")?;
    let time = |flag: &str| flags.get(flag).map(|text| parse_duration(flag, text)).transpose();
    Ok(EtcdLimits {
        // Zero selects the default, and a negative value disables the quota.
        quota_bytes: quota.map(|quota| match quota {
            0 => synod_etcd::EtcdFrontOptions::default().quota_bytes,
            quota => quota.max(0).unsigned_abs(),
        }),
        history: history(flags)?,
        request_bytes_max: flags.number("max-request-bytes")?,
        txn_ops_max: txn_ops_max(flags)?,
        progress_interval: time("watch-progress-notify-interval")?,
        ping: (time("grpc-keepalive-interval")?, time("grpc-keepalive-timeout")?),
        token_ttl: flags
            .number("auth-token-ttl")?
            .filter(|seconds| *seconds != 0)
            .map(Duration::from_secs),
    })
}

fn txn_ops_max(flags: &EtcdFlags) -> Result<Option<usize>, Failure> {
    // Reserve a few operations, which the etcd front adds to a client's transaction.
    let max = synod_keyspace::OPS_MAX - 16;
    let flag = "max-txn-ops";
    match flags.number(flag)? {
        Some(requested) if requested > max => {
            Err(usage_error(format!("--{flag} must be at most {max}")))
        }
        requested => Ok(requested),
    }
}

/// Returns the history that automatic compaction keeps.
fn history(flags: &EtcdFlags) -> Result<Option<HistoryBudget>, Failure> {
    let flag = "auto-compaction-retention";
    let retention = match flags.get(flag) {
        None => return Ok(None),
        // Zero resets a previously configured retention.
        Some("0" | "0s" | "0m" | "0h") => return Ok(Some(HistoryBudget::default())),
        Some(retention) => retention,
    };
    match flags.get("auto-compaction-mode").unwrap_or("periodic") {
        "periodic" => match retention.parse::<u64>() {
            Ok(hours) => Ok(Some(by_age(Duration::from_secs(hours.saturating_mul(3600))))),
            Err(_) => parse_duration(flag, retention).map(|age| Some(by_age(age))),
        },
        "revision" => Ok(flags.number(flag)?.map(by_revisions)),
        other => Err(usage_error(format!(
            "--auto-compaction-mode must be periodic or revision, not {other:?}"
        ))),
    }
}

/// Parses a Go-style duration, such as `5s`, `1h30m` or `300ms`.
fn parse_duration(flag: &str, text: &str) -> Result<Duration, Failure> {
    humantime::parse_duration(text).map_err(|_| {
        usage_error(format!(
            "--{flag}: invalid duration {text:?}; expected a value such as 5s or 1h30m"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &str) -> Result<MemberConfig, Failure> {
        let args = args.split_whitespace().map(str::to_owned);
        from_flags(&EtcdFlags::parse(args, [])?)
    }

    #[test]
    fn defaults_to_single_member_on_loopback() {
        let config = parse("").unwrap();
        assert_eq!(
            (config.name.as_str(), config.data_dir.to_str()),
            ("default", Some("default.etcd"))
        );
        assert_eq!(config.advertise_client, ["http://127.0.0.1:2379"]);
        let BootstrapMode::New(cluster) = config.bootstrap_mode else {
            panic!("{:?}", config.bootstrap_mode)
        };
        let members: Vec<_> = cluster.members().collect();
        assert_eq!(members, [("default", vec!["http://127.0.0.1:2380".to_owned()])]);
        assert_eq!(config.limits.history, None);
    }

    #[test]
    fn joins_existing_cluster_through_peers() {
        let config = parse(
            "--name n2 --initial-cluster n1=http://127.0.0.1:1,n2=http://127.0.0.1:2 \
             --initial-cluster-state existing",
        );
        let peers = vec!["http://127.0.0.1:1".to_owned()];
        let join = JoinConfig { peers, token: None, may_add: false };
        assert_eq!(config.unwrap().bootstrap_mode, BootstrapMode::Join(join));
    }

    #[test]
    fn applies_limits_timing_and_compaction() {
        let config = parse(
            "--heartbeat-interval=50 --election-timeout=500 --quota-backend-bytes=-1 \
             --auto-compaction-mode=revision --auto-compaction-retention=1000 --auth-token-ttl=3",
        )
        .unwrap();
        assert_eq!(config.timing.election, Duration::from_millis(500));
        assert_eq!(config.limits.quota_bytes, Some(0));
        assert_eq!(config.limits.token_ttl, Some(Duration::from_secs(3)));
        assert_eq!(config.limits.history.map(|history| history.revisions_min), Some(1000));
        let periodic = |text: &str| {
            let config = parse(&format!("--auto-compaction-retention={text}"))?;
            Ok::<_, Failure>(config.limits.history.expect("retention is set").age)
        };
        assert_eq!(periodic("5m").unwrap(), Duration::from_secs(300));
        assert_eq!(periodic("2").unwrap(), Duration::from_secs(7200));
        assert!(periodic("soon").is_err());
        assert_eq!(periodic("0").unwrap(), HistoryBudget::default().age);
    }

    #[test]
    fn zero_disables_pings_and_selects_default_quota() {
        let limits = parse("--grpc-keepalive-timeout=0s --quota-backend-bytes=0").unwrap().limits;
        assert_eq!(limits.ping, (None, Some(Duration::ZERO)));
        let options = synod_server::front_options(limits);
        let defaults = synod_etcd::EtcdFrontOptions::default();
        assert_eq!((options.ping_interval, options.quota_bytes), (None, defaults.quota_bytes));
        let options = synod_server::front_options(EtcdLimits::default());
        assert_eq!(options.ping_interval, defaults.ping_interval);
    }

    #[test]
    fn trusted_ca_requires_client_certificates() {
        let files = "--listen-client-urls=https://127.0.0.1:1 --cert-file=/c --key-file=/k";
        let client_ca = |extra: &str| {
            let tls = parse(&format!("{files} {extra}")).unwrap().client_tls;
            tls.expect("TLS is configured").client_ca
        };
        for switch in ["", "--client-cert-auth=false", "--client-cert-auth=true"] {
            let ca = client_ca(&format!("--trusted-ca-file=/ca {switch}"));
            assert_eq!(ca, Some("/ca".into()), "{switch}");
        }
        assert_eq!(client_ca(""), None);
    }

    #[test]
    fn rejects_invalid_flags() {
        for (args, part) in [
            ("--name=n3 --initial-cluster=n1=http://127.0.0.1:1", "n3"),
            ("--heartbeat-interval=500 --election-timeout=600", "5 times"),
            ("--listen-client-urls=https://127.0.0.1:1", "certificate"),
            ("--cert-file=/c", "must be given together"),
            ("--client-cert-auth", "trusted-ca-file"),
            ("--listen-client-urls=http://0.0.0.0:1", "advertise"),
            ("--listen-peer-urls=http://name.example:1", "IP address"),
            ("--initial-cluster-state=old", "new or existing"),
            ("--listen-peer-urls=https://127.0.0.1:1", "--peer-cert-file"),
            ("--peer-client-cert-auth", "--peer-trusted-ca-file"),
            (
                "--name=a --initial-cluster=a=https://127.0.0.1:1,b=https://127.0.0.1:2 \
                 --peer-cert-file=/c --peer-key-file=/k",
                "--peer-trusted-ca-file",
            ),
        ] {
            let error = parse(args).expect_err(args).to_string();
            assert!(error.contains(part), "{args}: {error}");
        }
    }
}
