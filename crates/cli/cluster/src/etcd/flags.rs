//! Parses etcd's flags, so that this binary can replace `etcd`.
//!
//! A flag is supported if Synod has an equivalent, and ignored otherwise. It is rejected if
//! ignoring it would be unsafe, for example by admitting excluded clients or starting the wrong
//! cluster. Each flag can also be set as an `ETCD_*` environment variable.

use std::collections::BTreeMap;

use FlagSupport::{Ignored, Rejected, Supported};
use synod_operation::{Failure, FailureKind};

/// The handling of an etcd flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FlagSupport {
    /// Works as in etcd.
    Supported,
    /// Safe to ignore. Holds the reason.
    Ignored(&'static str),
    /// Unsafe to ignore. Holds the only accepted value, and the remedy.
    Rejected(&'static str, &'static str),
}

const OWN_STORAGE_ENGINE: &str = "Synod has its own storage engine";
const LOGS_TO_STDERR: &str = "logs go to stderr; SYNOD_LOG sets the level";
const OWN_CONNECTION_SETTINGS: &str = "Synod uses its own connection settings";
const ALWAYS_ON: &str = "always enabled";
const NO_V2: &str = "there is no v2 API";
const NO_DISCOVERY: &str = "list the members with --initial-cluster";
const NO_REVOCATION_LISTS: &str = "revoked certificates are not detected; issue a new CA instead";
const CA_ONLY: &str = "access is controlled only by the CA";

/// Each flag's name, whether it is boolean, and its handling. Sorted by name.
const FLAGS: &[(&str, bool, FlagSupport)] = &[
    ("advertise-client-urls", false, Supported),
    ("auth-token", false, Ignored("Synod uses its own token format")),
    ("auth-token-ttl", false, Supported),
    ("auto-compaction-mode", false, Supported),
    ("auto-compaction-retention", false, Supported),
    ("auto-tls", true, Rejected("false", "create certificates and pass them with --cert-file")),
    ("backend-batch-interval", false, Ignored(OWN_STORAGE_ENGINE)),
    ("backend-batch-limit", false, Ignored(OWN_STORAGE_ENGINE)),
    ("backend-bbolt-freelist-type", false, Ignored(OWN_STORAGE_ENGINE)),
    ("bcrypt-cost", false, Ignored("Synod uses its own password hashing settings")),
    ("cert-file", false, Supported),
    ("cipher-suites", false, Ignored("only suites without known weakness are offered")),
    ("client-cert-allowed-cn", false, Rejected("", CA_ONLY)),
    ("client-cert-allowed-hostname", false, Rejected("", CA_ONLY)),
    ("client-cert-auth", true, Supported),
    ("client-cert-file", false, Ignored("the member does not call itself")),
    ("client-crl-file", false, Rejected("", NO_REVOCATION_LISTS)),
    ("client-key-file", false, Ignored("the member does not call itself")),
    ("config-file", false, Rejected("", "give its settings as flags")),
    ("cors", false, Ignored("cross-origin requests are rejected")),
    ("data-dir", false, Supported),
    ("debug", true, Ignored(LOGS_TO_STDERR)),
    ("discovery", false, Rejected("", NO_DISCOVERY)),
    ("discovery-endpoints", false, Rejected("", NO_DISCOVERY)),
    ("discovery-fallback", false, Ignored(NO_DISCOVERY)),
    ("discovery-proxy", false, Ignored(NO_DISCOVERY)),
    ("discovery-srv", false, Rejected("", NO_DISCOVERY)),
    ("discovery-srv-name", false, Rejected("", NO_DISCOVERY)),
    ("discovery-token", false, Rejected("", NO_DISCOVERY)),
    ("election-timeout", false, Supported),
    ("enable-grpc-gateway", true, Ignored("the JSON API is not configurable")),
    ("enable-log-rotation", true, Ignored(LOGS_TO_STDERR)),
    ("enable-pprof", true, Ignored("use an external profiler")),
    ("enable-v2", true, Rejected("false", NO_V2)),
    ("feature-gates", false, Ignored("states are compared and watches report progress anyway")),
    ("force-new-cluster", true, Supported),
    ("grpc-keepalive-interval", false, Supported),
    ("grpc-keepalive-min-time", false, Ignored(OWN_CONNECTION_SETTINGS)),
    ("grpc-keepalive-timeout", false, Supported),
    ("heartbeat-interval", false, Supported),
    ("host-whitelist", false, Ignored("requests must name this machine")),
    ("initial-advertise-peer-urls", false, Supported),
    ("initial-cluster", false, Supported),
    ("initial-cluster-state", false, Supported),
    ("initial-cluster-token", false, Supported),
    ("initial-election-tick-advance", true, Ignored("the first election always starts early")),
    ("key-file", false, Supported),
    ("listen-client-http-urls", false, Rejected("", "--listen-client-urls serves both")),
    ("listen-client-urls", false, Supported),
    ("listen-metrics-urls", false, Supported),
    ("listen-peer-urls", false, Supported),
    ("log-format", false, Ignored(LOGS_TO_STDERR)),
    ("log-level", false, Supported),
    ("log-outputs", false, Ignored(LOGS_TO_STDERR)),
    ("log-package-levels", false, Ignored(LOGS_TO_STDERR)),
    ("log-rotation-config-json", false, Ignored(LOGS_TO_STDERR)),
    ("logger", false, Ignored(LOGS_TO_STDERR)),
    ("max-concurrent-streams", false, Ignored(OWN_CONNECTION_SETTINGS)),
    ("max-learners", false, Rejected("1", "a cluster has one learner at a time")),
    ("max-request-bytes", false, Supported),
    ("max-snapshots", false, Ignored("two snapshots are kept")),
    ("max-txn-ops", false, Supported),
    ("max-wals", false, Ignored("the log is kept back to the older snapshot")),
    ("memory-mlock", true, Ignored("memory is not locked")),
    ("metrics", false, Ignored("there is one set of metrics")),
    ("moved", true, Supported),
    ("name", false, Supported),
    ("peer-auto-tls", true, Rejected("false", "make certificates with `synod server --init`")),
    ("peer-cert-allowed-cn", false, Rejected("", CA_ONLY)),
    ("peer-cert-allowed-hostname", false, Rejected("", CA_ONLY)),
    ("peer-cert-file", false, Supported),
    ("peer-client-cert-auth", true, Supported),
    ("peer-client-cert-file", false, Ignored("one certificate serves both directions")),
    ("peer-client-key-file", false, Ignored("one certificate serves both directions")),
    ("peer-crl-file", false, Rejected("", NO_REVOCATION_LISTS)),
    ("peer-key-file", false, Supported),
    ("peer-skip-client-san-verification", true, Ignored("access is controlled only by the CA")),
    ("peer-trusted-ca-file", false, Supported),
    ("pre-vote", true, Ignored(ALWAYS_ON)),
    ("proxy", false, Rejected("off", "proxy mode is not supported")),
    ("quota-backend-bytes", false, Supported),
    ("self-signed-cert-validity", false, Ignored("no self-signed certificates are generated")),
    ("snapshot-catchup-entries", false, Ignored(OWN_STORAGE_ENGINE)),
    ("snapshot-count", false, Ignored("a snapshot is taken when the log has grown by 64 MiB")),
    ("socket-reuse-address", true, Ignored(ALWAYS_ON)),
    ("socket-reuse-port", true, Rejected("false", "a port belongs to one member")),
    ("strict-reconfig-check", true, Rejected("true", "the check can't be turned off")),
    ("tls-max-version", false, Ignored("the newest version that both sides support is used")),
    ("tls-min-version", false, Rejected("TLS1.2", "TLS 1.2 and 1.3 are both offered")),
    ("trusted-ca-file", false, Supported),
    ("unsafe-no-fsync", true, Ignored("every write is synced")),
    ("v2-deprecation", false, Ignored(NO_V2)),
    ("wal-dir", false, Ignored("the log is stored in the data directory")),
    ("warning-apply-duration", false, Ignored(LOGS_TO_STDERR)),
    ("warning-unary-request-duration", false, Ignored(LOGS_TO_STDERR)),
    ("watch-progress-notify-interval", false, Supported),
];

/// Flags are also accepted with this prefix, which older etcd versions used.
const EXPERIMENTAL_PREFIX: &str = "experimental-";

/// Returns the `--help` text, which lists each flag with its handling.
pub(crate) fn help() -> String {
    let (mut supported, mut ignored, mut rejected) = (String::new(), String::new(), String::new());
    for (name, _, support) in FLAGS {
        match support {
            Supported => supported += &format!("  --{name}\n"),
            Ignored(reason) => ignored += &format!("  --{name:33}  {reason}\n"),
            Rejected("", remedy) => rejected += &format!("  --{name:33}  {remedy}\n"),
            Rejected(allowed, remedy) => {
                rejected += &format!("  --{name:33}  only {allowed}: {remedy}\n");
            }
        }
    }
    format!(
        "Synod as a replacement for etcd\n\n\
         Usage: etcd [--FLAG=VALUE]...\n\n\
         Each flag may also come from the environment, as ETCD_ and its name in capitals, and may \
         have\n\
         its former --experimental- prefix. `synod server --help` shows Synod's own flags.\n\n\
         Supported, as in etcd:\n\
         {supported}\n\
         Ignored:\n\
         {ignored}\n\
         Rejected, except for the value shown, because ignoring them would be unsafe:\n\
         {rejected}\n\
         --version prints the version, and --help prints this text.\n"
    )
}

/// The parsed flags and environment variables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EtcdFlags {
    values: BTreeMap<&'static str, String>,
    /// The ignored flags and variables, each with the reason.
    pub(crate) ignored: Vec<String>,
}

impl EtcdFlags {
    /// Parses the environment, then `args`, which excludes the program's name.
    pub(crate) fn parse(
        args: impl IntoIterator<Item = String>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, Failure> {
        let mut flags = Self::default();
        let mut ignored = BTreeMap::new();
        for (variable, value) in environment {
            let Some(name) = variable.strip_prefix("ETCD_") else { continue };
            let name = name.to_ascii_lowercase().replace('_', "-");
            match find_flag(&name) {
                Some(flag) => flags.insert(&variable, flag, value, &mut ignored)?,
                // Not an error: container images set unrelated variables such as ETCD_VERSION.
                None => drop(ignored.insert(variable, "unknown variable".to_owned())),
            }
        }
        let mut args = args.into_iter();
        while let Some(arg) = args.next() {
            let Some(flag_text) = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-')) else {
                return Err(usage_error(format!("{arg:?} is not a flag")));
            };
            let (name, value) = match flag_text.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (flag_text, None),
            };
            let flag =
                find_flag(name).ok_or_else(|| usage_error(format!("unknown flag --{name}")))?;
            let value = match (value, flag.1) {
                (Some(value), _) => value,
                (None, true) => "true".to_owned(),
                (None, false) => {
                    args.next().ok_or_else(|| usage_error(format!("--{name} needs a value")))?
                }
            };
            flags.insert(&format!("--{name}"), flag, value, &mut ignored)?;
        }
        flags.ignored =
            ignored.into_iter().map(|(origin, reason)| format!("{origin}: {reason}")).collect();
        Ok(flags)
    }

    /// Returns the value of a supported flag, unless it is unset or empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        debug_assert!(
            find_flag(name).is_some_and(|flag| flag.2 == Supported),
            "{name} must be a supported flag"
        );
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Parses a numeric flag.
    pub(crate) fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, Failure> {
        let parse = |value: &str| {
            value
                .parse()
                .map_err(|_| usage_error(format!("--{name}: {value:?} is not a valid number")))
        };
        self.get(name).map(parse).transpose()
    }

    /// Parses a boolean flag.
    pub(crate) fn is_set(&self, name: &str) -> Result<bool, Failure> {
        match self.get(name) {
            None | Some("false" | "0" | "f" | "F" | "FALSE" | "False") => Ok(false),
            Some("true" | "1" | "t" | "T" | "TRUE" | "True") => Ok(true),
            Some(other) => {
                Err(usage_error(format!("--{name}: {other:?} is neither true nor false")))
            }
        }
    }

    fn insert(
        &mut self,
        origin: &str,
        (name, _, support): &'static (&'static str, bool, FlagSupport),
        value: String,
        ignored: &mut BTreeMap<String, String>,
    ) -> Result<(), Failure> {
        match support {
            Supported => drop(self.values.insert(name, value)),
            Ignored(reason) => drop(ignored.insert(origin.to_owned(), (*reason).to_owned())),
            Rejected(allowed, _) if value == *allowed || value.is_empty() => {}
            Rejected(_, remedy) => {
                return Err(usage_error(format!("{origin}={value} is not supported: {remedy}")));
            }
        }
        Ok(())
    }
}

fn find_flag(name: &str) -> Option<&'static (&'static str, bool, FlagSupport)> {
    let known = |name: &str| {
        FLAGS.binary_search_by(|(known, _, _)| (*known).cmp(name)).ok().map(|index| &FLAGS[index])
    };
    static EXPERIMENTAL_FLAG: (&str, bool, FlagSupport) =
        ("experimental", false, Ignored("an experimental etcd feature"));
    static EXPERIMENTAL_SWITCH: (&str, bool, FlagSupport) =
        ("experimental", true, Ignored("an experimental etcd feature"));
    known(name).or_else(|| {
        let rest = name.strip_prefix(EXPERIMENTAL_PREFIX)?;
        let switch_prefixes = ["enable", "initial-corrupt", "compact-hash-check-enabled", "memory"];
        known(rest).or_else(|| {
            let is_switch = switch_prefixes.iter().any(|prefix| rest.starts_with(prefix));
            Some(if is_switch { &EXPERIMENTAL_SWITCH } else { &EXPERIMENTAL_FLAG })
        })
    })
}

fn usage_error(message: impl std::fmt::Display) -> Failure {
    Failure::new(FailureKind::Usage, format!("{message}; nothing was started"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &[&str], environment: &[(&str, &str)]) -> Result<EtcdFlags, Failure> {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        EtcdFlags::parse(args.iter().map(|arg| (*arg).to_owned()), environment.iter().map(owned))
    }

    #[test]
    fn help_lists_each_flag_once() {
        let help = help();
        for (name, _, _) in FLAGS {
            let lists_flag =
                |line: &str| line.split_whitespace().next() == Some(&format!("--{name}"));
            assert_eq!(help.lines().filter(|line| lists_flag(line)).count(), 1, "{name}");
        }
        let rejected = "  --enable-v2                          only false: there is no v2 API";
        assert!(help.lines().any(|line| line == rejected), "{help}");
    }

    #[test]
    fn table_is_sorted_and_switches_take_no_value() {
        assert!(FLAGS.windows(2).all(|pair| pair[0].0 < pair[1].0));
        let flags = parse(&["--pre-vote", "--name", "n1", "-data-dir=/d"], &[]).unwrap();
        assert_eq!((flags.get("name"), flags.get("data-dir")), (Some("n1"), Some("/d")));
    }

    /// The flags in kubeadm's manifest, in their etcd 3.5 and 3.6 spellings.
    #[test]
    fn accepts_kubeadm_flags() {
        let args = [
            "--advertise-client-urls=https://10.0.0.1:2379",
            "--cert-file=/etc/kubernetes/pki/etcd/server.crt",
            "--client-cert-auth=true",
            "--data-dir=/var/lib/etcd",
            "--experimental-initial-corrupt-check=true",
            "--experimental-watch-progress-notify-interval=5s",
            "--feature-gates=InitialCorruptCheck=true",
            "--initial-advertise-peer-urls=https://10.0.0.1:2380",
            "--initial-cluster=a=https://10.0.0.1:2380",
            "--key-file=/etc/kubernetes/pki/etcd/server.key",
            "--listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379",
            "--listen-metrics-urls=http://127.0.0.1:2381",
            "--listen-peer-urls=https://10.0.0.1:2380",
            "--name=a",
            "--peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt",
            "--peer-client-cert-auth=true",
            "--peer-key-file=/etc/kubernetes/pki/etcd/peer.key",
            "--peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt",
            "--snapshot-count=10000",
            "--trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt",
            "--watch-progress-notify-interval=5s",
        ];
        let flags = parse(&args, &[]).unwrap();
        assert!(flags.is_set("client-cert-auth").unwrap());
        assert_eq!(flags.get("watch-progress-notify-interval"), Some("5s"));
        assert_eq!(flags.ignored.len(), 3, "{:?}", flags.ignored);
    }

    #[test]
    fn flags_override_environment() {
        let environment = [("ETCD_NAME", "env"), ("ETCD_DATA_DIR", "/e"), ("ETCD_VERSION", "3")];
        let flags = parse(&["--name=flag"], &environment).unwrap();
        assert_eq!((flags.get("name"), flags.get("data-dir")), (Some("flag"), Some("/e")));
        assert_eq!(flags.ignored, ["ETCD_VERSION: unknown variable"]);
    }

    /// Guards against etcd's GHSA-3wh4-j44w-pg92 (E16 in `docs/internals/etcd-bugs.md`), where
    /// revocation lists were silently ignored if HTTP had its own port.
    #[test]
    fn rejects_unsafe_and_malformed_flags() {
        for (arg, part) in [
            ("--client-crl-file=/x", "revoked"),
            ("--enable-v2=true", "v2"),
            ("--no-such-flag=1", "unknown flag --no-such-flag"),
            ("word", "not a flag"),
            ("--name", "needs a value"),
        ] {
            let error = parse(&[arg], &[]).expect_err(arg).to_string();
            assert!(error.contains(part), "{arg}: {error}");
        }
        assert!(parse(&["--enable-v2=false"], &[]).is_ok());
        let flags = parse(&["--heartbeat-interval=ten"], &[]).unwrap();
        assert!(flags.number::<u64>("heartbeat-interval").is_err());
    }
}
