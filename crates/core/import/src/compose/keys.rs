//! Accounts for every key of a compose service: it is imported, noted as unnecessary, or reported.

use synod_compose::ComposeNode;

use crate::draft::DraftService;

const IMPORTED: [&str; 20] = [
    "build",
    "command",
    "configs",
    "depends_on",
    "deploy",
    "entrypoint",
    "env_file",
    "environment",
    "expose",
    "healthcheck",
    "image",
    "links",
    "ports",
    "profiles",
    "scale",
    "secrets",
    "stop_grace_period",
    "stop_signal",
    "volumes",
    "working_dir",
];
/// Keys that a process does not need, or whose effect is Synod's default.
const UNNECESSARY: [&str; 15] = [
    "container_name",
    "develop",
    "hostname",
    "init",
    "labels",
    "logging",
    "network_mode",
    "networks",
    "platform",
    "pull_policy",
    "restart",
    "restart_policy",
    "shm_size",
    "stdin_open",
    "tty",
];

pub(super) fn report(node: &ComposeNode, service: &mut DraftService) {
    let deploy = node.get("deploy").map(ComposeNode::entries).unwrap_or_default();
    let keys = node.entries().iter().chain(deploy.iter().filter(|(key, _)| key != "replicas"));
    let is_unhandled =
        |(key, _): &&(String, ComposeNode)| !IMPORTED.contains(&&**key) && !key.starts_with("x-");
    let mut unnecessary = Vec::new();
    for (key, value) in keys.filter(is_unhandled) {
        if UNNECESSARY.contains(&&**key) {
            let is_imported = key.starts_with("restart") && service.may_finish;
            unnecessary.extend((!is_imported).then_some(key.as_str()));
        } else if key != "user" || service.user.is_none() {
            service.add_issue(
                format!("`{key}` ({}) is not carried over", value.location()),
                remedy(key),
            );
        }
    }
    if let Some(arguments) = node.get("build").and_then(|build| build.get("args")) {
        let problem = format!("`build.args` ({}) is not carried over", arguments.location());
        service.add_issue(
            problem,
            "if the build needs them, put NAME=VALUE before its commands in `build`",
        );
    }
    let is_udp = |port: &&ComposeNode| port.get_text("protocol") == Some("udp");
    for port in node.get_items("ports").iter().filter(is_udp) {
        let problem = format!("its UDP port ({}) is not carried over", port.location());
        service.add_issue(problem, "the program opens it on this machine by itself");
    }
    if !unnecessary.is_empty() {
        service.comment(format!("Not needed here: {}.", unnecessary.join(", ")));
    }
}

fn remedy(key: &str) -> &'static str {
    match key {
        "cpu_shares" | "cpus" | "mem_limit" | "mem_reservation" | "resources" => "set `resources`",
        "extra_hosts" => "use the addresses themselves; host.docker.internal is 127.0.0.1",
        "ulimits" => "set them with `ulimit` in the shell that calls `synod up`",
        "user" => "set `user` to a user of this machine if Synod runs as root",
        _ => "a process has no such setting; check that the program runs without it",
    }
}
