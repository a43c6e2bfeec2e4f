//! The command line of the program called `etcd`, for those who put this binary in its place.
//!
//! Each flag is honoured where it has a meaning here, noted where it has none, and refused where
//! leaving it out would do harm: admit who was to be kept out, or start another cluster than meant.
//! Every flag may also come from the environment, as `ETCD_` and its name in capitals.

use std::collections::BTreeMap;

use Fate::{Honoured, Noted, Refused};
use synod_operation::{Failure, FailureKind};

/// What becomes of a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// It does what it says.
    Honoured,
    /// It has no meaning here, which does no harm. The text says why.
    Noted(&'static str),
    /// Leaving it out would do harm, unless it has this harmless value. The text says what to do.
    Refused(&'static str, &'static str),
}

const DISK: &str = "the store has its own way with the disk";
const LOGS: &str = "logs go to stderr; SYNOD_LOG says how much";
const CONNECTIONS: &str = "connections are looked after as is usual here";
const ALWAYS: &str = "it is always so here";
const NEVER_V2: &str = "there is no v2 API";
const DISCOVERY: &str = "members are named with --initial-cluster";
const CRL: &str = "revoked certificates can't be told here; issue a new CA instead";
const NAMES: &str = "who may connect is decided by the CA alone";

/// Flags, whether they are switches, and what becomes of them.
const FLAGS: &[(&str, bool, Fate)] = &[
    ("advertise-client-urls", false, Honoured),
    ("auth-token", false, Noted("tokens are made as is usual here")),
    ("auth-token-ttl", false, Honoured),
    ("auto-compaction-mode", false, Honoured),
    ("auto-compaction-retention", false, Honoured),
    ("auto-tls", true, Refused("false", "make certificates and name them with --cert-file")),
    ("backend-batch-interval", false, Noted(DISK)),
    ("backend-batch-limit", false, Noted(DISK)),
    ("backend-bbolt-freelist-type", false, Noted(DISK)),
    ("bcrypt-cost", false, Noted("passwords are kept as is usual here")),
    ("cert-file", false, Honoured),
    ("cipher-suites", false, Noted("only suites without known weakness are offered")),
    ("client-cert-allowed-cn", false, Refused("", NAMES)),
    ("client-cert-allowed-hostname", false, Refused("", NAMES)),
    ("client-cert-auth", true, Honoured),
    ("client-cert-file", false, Noted("the member does not call itself")),
    ("client-crl-file", false, Refused("", CRL)),
    ("client-key-file", false, Noted("the member does not call itself")),
    ("config-file", false, Refused("", "give its settings as flags")),
    ("cors", false, Noted("pages of other origins are kept out")),
    ("data-dir", false, Honoured),
    ("debug", true, Noted(LOGS)),
    ("discovery", false, Refused("", DISCOVERY)),
    ("discovery-endpoints", false, Refused("", DISCOVERY)),
    ("discovery-fallback", false, Noted(DISCOVERY)),
    ("discovery-proxy", false, Noted(DISCOVERY)),
    ("discovery-srv", false, Refused("", DISCOVERY)),
    ("discovery-srv-name", false, Refused("", DISCOVERY)),
    ("discovery-token", false, Refused("", DISCOVERY)),
    ("election-timeout", false, Honoured),
    ("enable-grpc-gateway", true, Noted("the JSON API is there if the etcd front has it")),
    ("enable-log-rotation", true, Noted(LOGS)),
    ("enable-pprof", true, Noted("profiles are taken from outside")),
    ("enable-v2", true, Refused("false", NEVER_V2)),
    ("feature-gates", false, Noted("states are compared and watches report progress anyway")),
    ("force-new-cluster", true, Honoured),
    ("grpc-keepalive-interval", false, Honoured),
    ("grpc-keepalive-min-time", false, Noted(CONNECTIONS)),
    ("grpc-keepalive-timeout", false, Honoured),
    ("heartbeat-interval", false, Honoured),
    ("host-whitelist", false, Noted("requests must name this machine")),
    ("initial-advertise-peer-urls", false, Honoured),
    ("initial-cluster", false, Honoured),
    ("initial-cluster-state", false, Honoured),
    ("initial-cluster-token", false, Honoured),
    ("initial-election-tick-advance", true, Noted("the first election comes soon anyway")),
    ("key-file", false, Honoured),
    ("listen-client-http-urls", false, Refused("", "--listen-client-urls serves both")),
    ("listen-client-urls", false, Honoured),
    ("listen-metrics-urls", false, Honoured),
    ("listen-peer-urls", false, Honoured),
    ("log-format", false, Noted(LOGS)),
    ("log-level", false, Honoured),
    ("log-outputs", false, Noted(LOGS)),
    ("log-package-levels", false, Noted(LOGS)),
    ("log-rotation-config-json", false, Noted(LOGS)),
    ("logger", false, Noted(LOGS)),
    ("max-concurrent-streams", false, Noted(CONNECTIONS)),
    ("max-learners", false, Refused("1", "a cluster has one learner at a time")),
    ("max-request-bytes", false, Honoured),
    ("max-snapshots", false, Noted("two snapshots are kept")),
    ("max-txn-ops", false, Honoured),
    ("max-wals", false, Noted("the log is kept back to the older snapshot")),
    ("memory-mlock", true, Noted("memory is left to the system")),
    ("metrics", false, Noted("there is one set of metrics")),
    ("moved", true, Honoured),
    ("name", false, Honoured),
    ("peer-auto-tls", true, Refused("false", "make certificates with `synod server --init`")),
    ("peer-cert-allowed-cn", false, Refused("", NAMES)),
    ("peer-cert-allowed-hostname", false, Refused("", NAMES)),
    ("peer-cert-file", false, Honoured),
    ("peer-client-cert-auth", true, Honoured),
    ("peer-client-cert-file", false, Noted("one certificate serves both ways")),
    ("peer-client-key-file", false, Noted("one certificate serves both ways")),
    ("peer-crl-file", false, Refused("", CRL)),
    ("peer-key-file", false, Honoured),
    ("peer-skip-client-san-verification", true, Noted("the CA alone decides")),
    ("peer-trusted-ca-file", false, Honoured),
    ("pre-vote", true, Noted(ALWAYS)),
    ("proxy", false, Refused("off", "this is a member; proxies are other programs")),
    ("quota-backend-bytes", false, Honoured),
    ("self-signed-cert-validity", false, Noted("no certificate is signed here")),
    ("snapshot-catchup-entries", false, Noted(DISK)),
    ("snapshot-count", false, Noted("a snapshot is cut when the log has grown by 64 MiB")),
    ("socket-reuse-address", true, Noted(ALWAYS)),
    ("socket-reuse-port", true, Refused("false", "a port belongs to one member")),
    ("strict-reconfig-check", true, Refused("true", "the check can't be turned off")),
    ("tls-max-version", false, Noted("the newest version that both sides know is spoken")),
    ("tls-min-version", false, Refused("TLS1.2", "TLS 1.2 and 1.3 are both offered")),
    ("trusted-ca-file", false, Honoured),
    ("unsafe-no-fsync", true, Noted("every write is synced")),
    ("v2-deprecation", false, Noted(NEVER_V2)),
    ("wal-dir", false, Noted("the log lies in the data directory")),
    ("warning-apply-duration", false, Noted(LOGS)),
    ("warning-unary-request-duration", false, Noted(LOGS)),
    ("watch-progress-notify-interval", false, Honoured),
];

/// Flags that were experiments once, under their present names.
const EXPERIMENTAL: &str = "experimental-";

/// What `--help` prints: every flag and what becomes of it.
pub(crate) fn help() -> String {
    let (mut honoured, mut noted, mut refused) = (String::new(), String::new(), String::new());
    for (name, _, fate) in FLAGS {
        match fate {
            Honoured => honoured += &format!("  --{name}\n"),
            Noted(why) => noted += &format!("  --{name:33}  {why}\n"),
            Refused("", remedy) => refused += &format!("  --{name:33}  {remedy}\n"),
            Refused(harmless, remedy) => {
                refused += &format!("  --{name:33}  only {harmless}: {remedy}\n");
            }
        }
    }
    format!(
        "Synod in the place of etcd\n\n\
         Usage: etcd [--FLAG=VALUE]...\n\n\
         Each flag may also come from the environment, as ETCD_ and its name in capitals, and be called\n\
         --experimental-, as it once was. `synod server --help` shows Synod's own flags.\n\n\
         These do what they do in etcd:\n{honoured}\n\
         These have no effect here:\n{noted}\n\
         These are refused, but for the value that is named, since passing them over would do harm:\n{refused}\n\
         --version prints the version, and --help this.\n"
    )
}

/// What was given, checked flag by flag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Given {
    values: BTreeMap<&'static str, String>,
    /// What was given and has no meaning here.
    pub(crate) notes: Vec<String>,
}

impl Given {
    /// Reads the arguments after the program's name, and the environment.
    pub(crate) fn read(
        args: impl IntoIterator<Item = String>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, Failure> {
        let mut given = Self::default();
        let mut notes = BTreeMap::new();
        for (variable, value) in environment {
            let Some(name) = variable.strip_prefix("ETCD_") else { continue };
            let name = name.to_ascii_lowercase().replace('_', "-");
            match find(&name) {
                Some(flag) => given.take(&variable, flag, value, &mut notes)?,
                // Others set variables for their own ends, such as ETCD_VERSION in images.
                None => drop(notes.insert(variable, "it is not known here".to_owned())),
            }
        }
        let mut args = args.into_iter();
        while let Some(arg) = args.next() {
            let Some(word) = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-')) else {
                return Err(usage(format!("{arg:?} is not a flag")));
            };
            let (name, value) = match word.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (word, None),
            };
            let flag = find(name).ok_or_else(|| usage(format!("there is no flag --{name}")))?;
            let value = match (value, flag.1) {
                (Some(value), _) => value,
                (None, true) => "true".to_owned(),
                (None, false) => {
                    args.next().ok_or_else(|| usage(format!("--{name} needs a value")))?
                }
            };
            given.take(&format!("--{name}"), flag, value, &mut notes)?;
        }
        given.notes = notes.into_iter().map(|(what, why)| format!("{what}: {why}")).collect();
        Ok(given)
    }

    /// The value of a flag that is honoured; an empty one counts as none.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        debug_assert!(find(name).is_some_and(|flag| flag.2 == Honoured), "{name} is honoured");
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// A number, such as of bytes or milliseconds.
    pub(crate) fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, Failure> {
        let parse = |value: &str| {
            value.parse().map_err(|_| usage(format!("--{name}: {value:?} is not such a number")))
        };
        self.get(name).map(parse).transpose()
    }

    /// A switch.
    pub(crate) fn is_set(&self, name: &str) -> Result<bool, Failure> {
        match self.get(name) {
            None | Some("false" | "0" | "f" | "F" | "FALSE" | "False") => Ok(false),
            Some("true" | "1" | "t" | "T" | "TRUE" | "True") => Ok(true),
            Some(other) => Err(usage(format!("--{name}: {other:?} is neither true nor false"))),
        }
    }

    fn take(
        &mut self,
        told_as: &str,
        (name, _, fate): &'static (&'static str, bool, Fate),
        value: String,
        notes: &mut BTreeMap<String, String>,
    ) -> Result<(), Failure> {
        match fate {
            Honoured => drop(self.values.insert(name, value)),
            Noted(why) => drop(notes.insert(told_as.to_owned(), (*why).to_owned())),
            Refused(harmless, _) if value == *harmless || value.is_empty() => {}
            Refused(_, remedy) => {
                return Err(usage(format!("{told_as}={value} can't be honoured: {remedy}")));
            }
        }
        Ok(())
    }
}

fn find(name: &str) -> Option<&'static (&'static str, bool, Fate)> {
    let known = |name: &str| {
        FLAGS.binary_search_by(|(known, _, _)| (*known).cmp(name)).ok().map(|at| &FLAGS[at])
    };
    static EXPERIMENT: (&str, bool, Fate) = ("experimental", false, Noted("an experiment of etcd"));
    static SWITCH: (&str, bool, Fate) = ("experimental", true, Noted("an experiment of etcd"));
    known(name).or_else(|| {
        let rest = name.strip_prefix(EXPERIMENTAL)?;
        let is_switch = ["enable", "initial-corrupt", "compact-hash-check-enabled", "memory"];
        known(rest).or_else(|| {
            let is_switch = is_switch.iter().any(|start| rest.starts_with(start));
            Some(if is_switch { &SWITCH } else { &EXPERIMENT })
        })
    })
}

fn usage(message: impl std::fmt::Display) -> Failure {
    Failure::new(FailureKind::Usage, format!("{message}; nothing was started"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(args: &[&str], environment: &[(&str, &str)]) -> Result<Given, Failure> {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Given::read(args.iter().map(|arg| (*arg).to_owned()), environment.iter().map(owned))
    }

    #[test]
    fn help_says_what_becomes_of_each_flag() {
        let help = help();
        for (name, _, _) in FLAGS {
            let is_told = |line: &str| line.split_whitespace().next() == Some(&format!("--{name}"));
            assert_eq!(help.lines().filter(|line| is_told(line)).count(), 1, "{name}");
        }
        let refused = "  --enable-v2                          only false: there is no v2 API";
        assert!(help.lines().any(|line| line == refused), "{help}");
    }

    #[test]
    fn the_table_is_sorted_and_no_switch_takes_two_words() {
        assert!(FLAGS.windows(2).all(|pair| pair[0].0 < pair[1].0));
        let given = read(&["--pre-vote", "--name", "n1", "-data-dir=/d"], &[]).unwrap();
        assert_eq!((given.get("name"), given.get("data-dir")), (Some("n1"), Some("/d")));
    }

    /// What kubeadm writes into its manifest, with the names of 3.5 and of 3.6.
    #[test]
    fn kubeadm_is_understood() {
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
        let given = read(&args, &[]).unwrap();
        assert!(given.is_set("client-cert-auth").unwrap());
        assert_eq!(given.get("watch-progress-notify-interval"), Some("5s"));
        assert_eq!(given.notes.len(), 3, "{:?}", given.notes);
    }

    #[test]
    fn flags_win_over_the_environment_and_strange_variables_are_noted() {
        let environment = [("ETCD_NAME", "env"), ("ETCD_DATA_DIR", "/e"), ("ETCD_VERSION", "3")];
        let given = read(&["--name=flag"], &environment).unwrap();
        assert_eq!((given.get("name"), given.get("data-dir")), (Some("flag"), Some("/e")));
        assert_eq!(given.notes, ["ETCD_VERSION: it is not known here"]);
    }

    /// E16, etcd GHSA-3wh4-j44w-pg92: lists of revoked certificates were passed over where HTTP had a
    /// port of its own.
    #[test]
    fn what_would_do_harm_is_refused_with_a_remedy() {
        for (arg, part) in [
            ("--client-crl-file=/x", "revoked"),
            ("--enable-v2=true", "v2"),
            ("--no-such-flag=1", "no flag --no-such-flag"),
            ("word", "not a flag"),
            ("--name", "needs a value"),
        ] {
            let error = read(&[arg], &[]).expect_err(arg).to_string();
            assert!(error.contains(part), "{arg}: {error}");
        }
        assert!(read(&["--enable-v2=false"], &[]).is_ok());
        let given = read(&["--heartbeat-interval=ten"], &[]).unwrap();
        assert!(given.number::<u64>("heartbeat-interval").is_err());
    }
}
