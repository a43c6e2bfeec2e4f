//! Reads the keys of a service that runs in a container or a sandbox.

mod image;
mod mount;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use synod_spec::{Container, NetworkMode};
use synod_text::did_you_mean;
use synod_toml::{NodeValue, TomlNode};

use crate::command::read_words;
use crate::outline::Isolation;
use crate::reader::{ManifestReader, labeled_list, one_or_many};
use crate::reference::ServiceScope;
use crate::section::{ManifestSection, open_map};

pub(crate) use mount::{check_exclusive_volumes, writes_volume};

/// The keys that need an image or a sandbox.
const CONTAINER_KEYS: [&str; 12] = [
    "aliases",
    "cap_add",
    "cap_drop",
    "discovery_env",
    "hostname",
    "hosts",
    "init",
    "network",
    "read_only",
    "shm_size",
    "ulimits",
    "volumes",
];
const IMAGE_KEYS: [&str; 4] = ["entrypoint", "platform", "pull", "workdir"];

/// The names in capabilities(7), and `ALL`.
const CAPABILITIES: &str = "ALL AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF \
    CHECKPOINT_RESTORE CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL \
    LEASE LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST \
    NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID SYSLOG SYS_ADMIN SYS_BOOT SYS_CHROOT SYS_MODULE \
    SYS_NICE SYS_PACCT SYS_PTRACE SYS_RAWIO SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM";
/// The resources in getrlimit(2).
const ULIMITS: &str = "as core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio \
    rttime sigpending stack";

/// Reads the container of the service at `node`. Returns `None` for a plain process. Invalid values
/// are reported and left out.
pub(crate) fn read_container(
    scope: ServiceScope<'_>,
    node: &TomlNode,
    section: &ManifestSection<'_>,
    base: &Path,
) -> Option<Box<Container>> {
    let reader = scope.reader;
    check_keys_apply(scope, node);
    if scope.service.isolation == Isolation::Process {
        return None;
    }
    let is_off = |key| section.get(key).and_then(|node| reader.boolean(node)) == Some(false);
    Some(Box::new(Container {
        image: image::read_image(scope, section, base),
        entrypoint: section.get("entrypoint").and_then(|node| read_words(scope, node)),
        workdir: section.parsed("workdir", mount::parse_container_path),
        mounts: mount::read_mounts(reader, section, base),
        network: scope.service.network,
        hostname: section.parsed("hostname", parse_own_host_name),
        aliases: section.strings("aliases", parse_host_name).unwrap_or_default(),
        hosts: section.get("hosts").map(|node| read_hosts(reader, node)).unwrap_or_default(),
        cap_add: section.strings("cap_add", parse_capability).unwrap_or_default(),
        cap_drop: section.strings("cap_drop", parse_capability).unwrap_or_default(),
        read_only: section.flag("read_only"),
        without_init: is_off("init"),
        without_discovery_env: is_off("discovery_env"),
        shm_size: section.get("shm_size").and_then(|node| reader.size(node, 1)),
        ulimits: section.get("ulimits").map(|node| read_ulimits(reader, node)).unwrap_or_default(),
        meshed: scope.outline.is_meshed,
    }))
}

fn check_keys_apply(scope: ServiceScope<'_>, node: &TomlNode) {
    let reject = |keys: &[&str], message: &str, help: &str| {
        for entry in keys.iter().filter_map(|key| node.entry(key)) {
            scope.reader.report_at(
                &entry.key_span,
                &entry.node.path,
                message,
                Some(help.to_owned()),
            );
        }
    };
    let isolation = scope.service.isolation;
    if isolation == Isolation::Image {
        let help = "an image has its own files and always runs in a container; remove this key";
        reject(&["artifact", "isolate"], "cannot be combined with an image", help);
    } else {
        reject(&IMAGE_KEYS, "applies only to an image", "add image, or use run and dir");
    }
    if isolation == Isolation::Process {
        reject(
            &CONTAINER_KEYS,
            "applies only to a container",
            "add image, or isolate = \"sandbox\"",
        );
    }
    if scope.service.network == NetworkMode::None {
        reject(&["ports"], "cannot be reached with network = \"none\"", "remove ports or network");
    }
}

/// Accepts underscores and upper case, which are common in the names of Compose services.
fn parse_host_name(name: &str) -> Result<String, String> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    if name.len() > 253 || !name.split('.').all(is_label) {
        return Err(format!("{name:?} is not a host name"));
    }
    Ok(name.to_owned())
}

fn parse_own_host_name(name: &str) -> Result<String, String> {
    if name.len() > 64 {
        return Err("must have at most 64 characters".to_owned());
    }
    parse_host_name(name)
}

fn parse_capability(name: &str) -> Result<String, String> {
    if CAPABILITIES.split(' ').any(|known| known == name) {
        return Ok(name.to_owned());
    }
    let upper = name.to_ascii_uppercase();
    let suggestion = did_you_mean(upper.trim_start_matches("CAP_"), CAPABILITIES.split(' '));
    Err(format!("unknown capability {name:?}{suggestion}"))
}

fn read_hosts(reader: &ManifestReader<'_>, node: &TomlNode) -> BTreeMap<String, String> {
    let mut hosts = BTreeMap::new();
    for entry in open_map(reader, node).unwrap_or_default() {
        if let Err(message) = parse_host_name(&entry.key) {
            reader.report_key(entry, message);
        }
        let Some(address) = reader.string(&entry.node) else { continue };
        if address != "host" && address.parse::<IpAddr>().is_err() {
            reader.report(
                &entry.node,
                format!("must be an IP address or \"host\", found {address:?}"),
            );
        }
        hosts.insert(entry.key.clone(), address);
    }
    hosts
}

fn read_ulimits(reader: &ManifestReader<'_>, node: &TomlNode) -> BTreeMap<String, (i64, i64)> {
    let mut ulimits = BTreeMap::new();
    for entry in open_map(reader, node).unwrap_or_default() {
        if !ULIMITS.split(' ').any(|known| known == entry.key) {
            let help = labeled_list("the limits are", ULIMITS.split(' '));
            reader.report_at(&entry.key_span, &entry.node.path, "unknown limit", Some(help));
        }
        let Some(limits) = parse_ulimit(&entry.node) else {
            let message = "must be a number, or [soft, hard] with soft at most hard";
            reader.report_help(&entry.node, message, "-1 means unlimited");
            continue;
        };
        ulimits.insert(entry.key.clone(), limits);
    }
    ulimits
}

fn parse_ulimit(node: &TomlNode) -> Option<(i64, i64)> {
    let number = |node: &TomlNode| match node.value {
        NodeValue::Integer(number @ -1..) => Some(number),
        _ => None,
    };
    let (soft, hard) = match one_or_many(node) {
        [both] => (number(both)?, number(both)?),
        [soft, hard] => (number(soft)?, number(hard)?),
        _ => return None,
    };
    (hard == -1 || (0..=hard).contains(&soft)).then_some((soft, hard))
}
