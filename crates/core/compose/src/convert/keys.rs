//! Accounts for every key: it is converted, has no effect, is listed, or is refused.

use synod_text::did_you_mean;

use super::{ComposeIssue, note};
use crate::node::{ComposeNode, parse_bool};

#[derive(Clone, Copy)]
pub(super) enum KeySupport {
    Converted,
    /// The service runs without the setting. Holds the consequence or the remedy.
    Listed(&'static str),
    /// The setting changes nothing for a service that runs on one machine.
    NoEffect,
    /// The service would run wrongly without the setting. Holds the reason.
    Refused(&'static str),
}

use KeySupport::{Converted, Listed, NoEffect, Refused};

/// Dotted keys, separated by spaces. A key covers everything below it.
pub(super) type KeyTable = &'static [(KeySupport, &'static str)];

pub(super) const SERVICE: KeyTable = &[
    (
        Converted,
        "build.args build.context build.dockerfile build.dockerfile_inline build.target cap_add \
         cap_drop command configs container_name cpus depends_on deploy.replicas \
         deploy.resources.limits.cpus deploy.resources.limits.memory deploy.resources.limits.pids \
         deploy.restart_policy.condition deploy.restart_policy.delay \
         deploy.restart_policy.max_attempts entrypoint env_file environment extends extra_hosts \
         healthcheck.disable healthcheck.interval healthcheck.retries healthcheck.start_interval \
         healthcheck.start_period healthcheck.test healthcheck.timeout hostname image init links \
         mem_limit network_mode networks pids_limit platform ports profiles pull_policy read_only \
         restart scale secrets shm_size stdin_open stop_grace_period stop_signal tmpfs ulimits user \
         volumes working_dir",
    ),
    (
        NoEffect,
        "annotations attach build.cache_from build.cache_to build.isolation build.labels \
         build.provenance build.sbom cpu_count cpu_percent credential_spec deploy.endpoint_mode \
         deploy.labels deploy.mode deploy.restart_policy.window \
         deploy.rollback_config deploy.update_config develop expose isolation label_file labels",
    ),
    (Listed("in a cluster, `place` in a manifest selects the nodes"), "deploy.placement"),
    (Listed("`synod logs` has the output"), "logging"),
    (Listed("the service has no terminal, but `synod exec` has one"), "tty"),
    (Listed("`synod up --pull` pulls again"), "pull_refresh_after"),
    (Listed("other names go to this machine's resolvers"), "dns dns_opt dns_search domainname"),
    (
        Listed("Synod limits only memory, `cpus` and processes"),
        "blkio_config cgroup_parent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares \
         cpuset deploy.resources.reservations.cpus deploy.resources.reservations.generic_resources \
         deploy.resources.reservations.memory mem_reservation mem_swappiness memswap_limit \
         oom_kill_disable oom_score_adj storage_opt",
    ),
    (
        Listed("the container runs with Synod's defaults"),
        "cgroup group_add mac_address security_opt sysctls userns_mode uts",
    ),
    (
        Listed("the image is built with the builder's defaults"),
        "build.extra_hosts build.network build.no_cache build.platforms build.pull build.shm_size \
         build.tags build.ulimits",
    ),
    (
        Refused("build the image yourself, and use `synod image load`"),
        "build.additional_contexts build.entitlements build.privileged build.secrets build.ssh",
    ),
    (
        Refused("a container gets no devices or privileges of this machine"),
        "deploy.resources.reservations.devices device_cgroup_rules devices gpus privileged runtime",
    ),
    (Refused("each container has its own namespaces"), "ipc pid"),
    (Refused("it needs a Docker engine"), "external_links models provider use_api_socket"),
    (Refused("move the hook into the command, or into a service"), "post_start pre_start pre_stop"),
    (Refused("name the volumes in `volumes`"), "volumes_from"),
];

pub(super) const DEPENDENCY: KeyTable = &[
    (Converted, "condition required"),
    (Listed("run `synod restart` on both services"), "restart"),
];

pub(super) const PORT: KeyTable =
    &[(Converted, "host_ip protocol published target"), (NoEffect, "app_protocol mode name")];

pub(super) const MOUNT: KeyTable = &[
    (Converted, "bind.create_host_path read_only source target tmpfs.size type"),
    (NoEffect, "bind.selinux consistency volume.labels"),
    (
        Listed("the mount has Synod's default options"),
        "bind.propagation bind.recursive gid mode tmpfs.mode uid volume.nocopy",
    ),
    (Refused("mount a whole volume"), "image volume.subpath"),
];

pub(super) const VOLUME: KeyTable = &[
    (Converted, "driver"),
    (NoEffect, "labels"),
    (Listed("the volume belongs to this app only"), "name"),
    (
        Refused("the volume would start empty; bind the directory with its data"),
        "driver_opts external",
    ),
];

/// The definition of a secret or a config.
pub(super) const FILE: KeyTable = &[
    (Converted, "content environment file"),
    (NoEffect, "labels name"),
    (Refused("use `file` or `environment`"), "driver driver_opts external template_driver"),
];

/// A service's entry for a network.
pub(super) const ATTACHMENT: KeyTable = &[
    (Converted, "aliases"),
    (NoEffect, "gw_priority priority"),
    (Listed("an app has one network"), "driver_opts interface_name link_local_ips mac_address"),
    (Refused("Synod assigns addresses; use the service's name"), "ipv4_address ipv6_address"),
];

pub(super) const NETWORK: KeyTable = &[
    (Converted, "driver"),
    (NoEffect, "attachable enable_ipv4 labels name"),
    (
        Listed("an app has one IPv4 network, with addresses from Synod"),
        "driver_opts enable_ipv6 ipam",
    ),
    (Listed("containers of other projects are not reachable by name"), "external"),
    (Listed("its containers can reach the outside"), "internal"),
];

pub(super) fn top_level_issues(file: &str, root: &ComposeNode) -> Vec<ComposeIssue> {
    const KEYS: KeyTable = &[
        (Converted, "configs name networks secrets services volumes"),
        (NoEffect, "models version"),
    ];
    issues(file, root, KEYS, "")
}

/// Reports the keys of `node`, whose own dotted key is `prefix`.
pub(super) fn issues(
    subject: &str,
    node: &ComposeNode,
    table: KeyTable,
    prefix: &str,
) -> Vec<ComposeIssue> {
    let known =
        || table.iter().flat_map(|(support, keys)| keys.split(' ').map(move |key| (key, *support)));
    let mut found = Vec::new();
    for (key, value) in node.entries().iter().filter(|(key, _)| !key.starts_with("x-")) {
        let (path, group) = (format!("{prefix}{key}"), format!("{prefix}{key}."));
        let place = format!("`{path}` ({})", value.location());
        let refusal =
            |problem, remedy| ComposeIssue { is_refusal: true, ..note(subject, problem, remedy) };
        match known().find(|(key, _)| *key == path).map(|(_, support)| support) {
            Some(Converted | NoEffect) => {}
            Some(_) if is_off(value) => {}
            Some(Listed(remedy)) => {
                found.push(note(subject, format!("{place} is ignored"), remedy));
            }
            Some(Refused(remedy)) => {
                found.push(refusal(format!("{place} is not supported"), remedy));
            }
            None if !known().any(|(key, _)| key.starts_with(&group)) => {
                let suggestion = did_you_mean(&path, known().map(|(key, _)| key));
                found.push(refusal(
                    format!("unknown key {place}{suggestion}"),
                    "correct or remove it",
                ));
            }
            None if value.entries().is_empty() && !value.scalars().is_empty() => {
                found.push(refusal(format!("{place} is not valid"), "write a map"));
            }
            None => found.extend(issues(subject, value, table, &group)),
        }
    }
    found
}

/// Returns whether a value is empty or false, and so asks for nothing.
fn is_off(node: &ComposeNode) -> bool {
    let mut texts = node.scalars().into_iter().filter_map(ComposeNode::text);
    texts.all(|text| text.is_empty() || parse_bool(text) == Some(false))
}
