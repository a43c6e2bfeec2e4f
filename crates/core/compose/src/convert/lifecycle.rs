//! Dependencies, restarts, health checks and shutdown.

use std::collections::BTreeMap;
use std::time::Duration;

use super::service::ServiceWriter;
use super::{keys, label, replicas};
use crate::node::ComposeNode;
use crate::toml::{self, literal};
use crate::units;

// Docker's defaults for a health check.
const INTERVAL: Duration = Duration::from_secs(30);
const START_INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRIES: u16 = 3;

// The manifest's limits.
const ATTEMPTS_MAX: u16 = 1000;
const PROBE_DURATION_MAX: Duration = Duration::from_secs(3600);

const COMPLETED: &str = "service_completed_successfully";

impl ServiceWriter<'_> {
    pub(super) fn write_lifecycle(&mut self) {
        let instances = self.count(&["deploy.replicas", "scale"]).filter(|count| *count != 1);
        self.set("instances", instances.map(|count| count.to_string()));
        self.write_needs();
        if self.is_task() {
            self.set("kind", literal("task"));
        } else {
            let is_open = self.flag("stdin_open") == Some(true) || self.flag("tty") == Some(true);
            self.set("stdin", (!is_open).then(|| literal("closed")));
            self.write_health();
        }
        self.write_restart();
        let signal = self.text("stop_signal").map(|text| literal(&units::manifest_signal(text)));
        self.set("stop.signal", signal);
        let grace = self.duration("stop_grace_period");
        self.set("stop.grace", grace.map(toml::duration));
    }

    /// Returns whether another service waits for this one to finish.
    pub(super) fn is_task(&self) -> bool {
        let mut uses = self
            .project
            .services()
            .iter()
            .filter_map(|(_, node)| node.get("depends_on")?.get(self.name));
        uses.any(|dependency| dependency.get_text("condition") == Some(COMPLETED))
    }

    fn write_needs(&mut self) {
        let links = self.node.get_items("links").iter();
        let links = links.filter_map(|link| Some((link.text()?.split(':').next()?, link)));
        let declared =
            self.node.get_entries("depends_on").iter().map(|(name, node)| (&**name, node));
        let dependencies: BTreeMap<_, _> = links.chain(declared).collect();
        let needs =
            toml::list(dependencies.into_iter().filter_map(|(name, node)| self.need(name, node)));
        self.set("needs", needs);
    }

    fn need(&mut self, name: &str, node: &ComposeNode) -> Option<String> {
        self.check_keys(self.name, node, keys::DEPENDENCY);
        if !self.selection.services.iter().any(|(other, _)| other == name) {
            let other = self.project.root.get("services")?.get(name);
            if node.get_bool("required") != Some(false) && other.map(replicas) != Some(0) {
                let remedy =
                    if other.is_some() { "select its profile too" } else { "correct the name" };
                self.refuse(
                    node,
                    &format!("it depends on `{name}`, which is not an active service"),
                    remedy,
                );
            }
            return None;
        }
        let condition = match node.get_text("condition") {
            None | Some("service_started") => "started",
            Some("service_healthy") => "ready",
            Some(COMPLETED) => "done",
            Some(_) => {
                let remedy = format!("write service_started, service_healthy or {COMPLETED}");
                self.refuse(node, "`condition` is not valid", &remedy);
                return None;
            }
        };
        Some(literal(&format!("{}:{condition}", label(self.project, "services", name))))
    }

    fn write_restart(&mut self) {
        let paths = ["deploy.restart_policy.condition", "restart"];
        let policy = self.parse(&paths, "no, always, unless-stopped or on-failure", parse_restart);
        let (when, retries) = policy.unwrap_or(("never", None));
        let retries = self.count(&["deploy.restart_policy.max_attempts"]).or(retries);
        let retries = if when == "never" { Some(0) } else { retries.filter(|count| *count > 0) };
        if self.is_task() {
            self.set(
                "restart.tries",
                retries.map(|count| (count.min(ATTEMPTS_MAX - 1) + 1).to_string()),
            );
        } else {
            self.set("restart.when", (when != "always").then(|| literal(when)));
            self.set("restart.ok_exit", (when == "on-failure").then(|| "[0]".to_owned()));
            if retries > Some(0) {
                self.list(
                    self.node,
                    "its limit of restarts is ignored",
                    "Synod keeps restarting it, with a delay",
                );
            }
        }
        let delay = self.nonzero_duration("deploy.restart_policy.delay");
        self.set("restart.backoff", delay.map(toml::duration));
    }

    fn write_health(&mut self) {
        let words = self.node.get_texts("healthcheck.test");
        if self.flag("healthcheck.disable") == Some(true) || words.first() == Some(&"NONE") {
            return self.set("health.ready", literal("none"));
        }
        let Some(test) = self.node.at("healthcheck.test").filter(|_| !words.is_empty()) else {
            if let Some(node) =
                self.node.get("healthcheck").filter(|node| node.get("disable").is_none())
            {
                self.list(
                    node,
                    "`healthcheck` has no `test`",
                    "the image's check runs with its own timing",
                );
            }
            // The default check would wait for the first port, on which nothing may ever listen.
            return self.set("health.ready", self.node.get("ports").map(|_| literal("image")));
        };
        self.record_copy(test);
        let check = match (test.text(), &words[..]) {
            (Some(line), _) | (_, &["CMD-SHELL", line, ..]) => {
                Some(literal(&format!("exec:{line}")))
            }
            (_, ["CMD", words @ ..]) => toml::list(words.iter().copied().map(literal)),
            _ => None,
        };
        let Some(check) = check else {
            return self.refuse(
                test,
                "`healthcheck.test` is not valid",
                "write CMD or CMD-SHELL, and a command",
            );
        };
        self.set("health.ready.check", check);
        self.write_health_timing();
    }

    /// Keeps the interval, because projects rely on it: PostgreSQL's image briefly passes
    /// `pg_isready` while it creates the database.
    fn write_health_timing(&mut self) {
        let mut every = self.nonzero_duration("healthcheck.interval").unwrap_or(INTERVAL);
        let timeout = self.nonzero_duration("healthcheck.timeout").unwrap_or(TIMEOUT);
        let grace = self.nonzero_duration("healthcheck.start_period");
        if grace.is_some() {
            every = every
                .min(self.nonzero_duration("healthcheck.start_interval").unwrap_or(START_INTERVAL));
        }
        let fails = self.count(&["healthcheck.retries"]).filter(|count| *count > 0);
        self.set("health.ready.every", toml::duration(every.min(PROBE_DURATION_MAX)));
        self.set("health.ready.timeout", toml::duration(timeout.min(PROBE_DURATION_MAX)));
        self.set("health.ready.fails", fails.unwrap_or(RETRIES).min(ATTEMPTS_MAX).to_string());
        self.set("health.ready.grace", grace.map(toml::duration));
    }

    fn duration(&mut self, path: &str) -> Option<Duration> {
        self.parse(&[path], "a duration such as 1m30s", units::parse_duration)
    }

    fn nonzero_duration(&mut self, path: &str) -> Option<Duration> {
        self.duration(path).filter(|duration| !duration.is_zero())
    }
}

/// Returns the value of `restart.when`, and the limit of restarts.
fn parse_restart(text: &str) -> Option<(&'static str, Option<u16>)> {
    match text {
        "always" | "any" | "unless-stopped" => Some(("always", None)),
        "no" | "none" => Some(("never", None)),
        "on-failure" => Some(("on-failure", None)),
        _ => Some(("on-failure", Some(text.strip_prefix("on-failure:")?.parse().ok()?))),
    }
}
