//! Exports a service's image, container settings, health check and deployment.

use std::time::Duration;

use serde_json::{Value, json};
use synod_spec::{
    Container, Dockerfile, Image, ImageSource, Kind, NeedCondition, NetworkMode, ProbeAction,
    Reload, Resilience, RestartWhen, Service,
};

use super::{ServiceExporter, escape};

impl ServiceExporter<'_> {
    pub(super) fn export(&mut self) {
        let service = self.service;
        let Some((container, image)) = service.container.as_deref().zip(service.image()) else {
            return self.omit("image", "is missing, so the service is left out");
        };
        if service.schedule.is_some() {
            return self.omit("schedule", "Docker would run the task at once, so it is left out");
        }
        self.export_image(image);
        self.export_container(container);
        self.export_environment(!container.without_discovery_env);
        self.export_mounts();
        self.export_ports();
        self.export_health();
        self.export_scale();
        if self.options.for_swarm {
            self.export_for_swarm(container);
        } else {
            self.export_for_compose(container, image);
        }
        self.omit_used([
            ("build", service.build.is_some()),
            ("health.live", service.health.live.is_some()),
            ("health.start", service.health.start.is_some()),
            ("instances.max", service.autoscale.is_some()),
            ("reload", matches!(service.reload, Reload::Http { .. } | Reload::Signal(_))),
            ("restart.ok_exit", service.kind == Kind::Task && service.restart.ok_exit != [0]),
            ("singleton", service.singleton),
            ("update.{canary,blue_green}", service.rollout.is_some()),
            ("{retry,deadline,breaker,balance}", service.resilience != Resilience::default()),
        ]);
    }

    fn omit_used<const N: usize>(&mut self, keys: [(&str, bool); N]) {
        let platform = if self.options.for_swarm { "Swarm" } else { "Compose" };
        for (key, _) in keys.into_iter().filter(|(_, is_used)| *is_used) {
            self.omit(key, &format!("has no counterpart in {platform}"));
        }
    }

    fn export_image(&mut self, image: &Image) {
        let prefix = self.options.registry.map(|it| format!("{}/", it.trim_end_matches('/')));
        let mut name =
            format!("{}{}-{}", prefix.unwrap_or_default(), self.app.name, self.service.name);
        match &image.source {
            ImageSource::Reference(reference) => name.clone_from(reference),
            ImageSource::Dockerfile(build) if !self.options.for_swarm => {
                name = build.tag.clone().unwrap_or(name);
                self.set("build.context", self.path(&build.context));
                self.set("build.target", build.target.clone());
                match &build.dockerfile {
                    Dockerfile::Inline(text) => self.set("build.dockerfile_inline", escape(text)),
                    Dockerfile::Path(path) => {
                        let path = path.strip_prefix(&build.context).unwrap_or(path);
                        self.set("build.dockerfile", escape(&path.to_string_lossy()));
                    }
                }
                for (arg, template) in &build.args {
                    self.field("build.args")[arg] = self.text("image", template).into();
                }
            }
            _ => self.omit("image", &format!("is local; make it available to Docker as {name}")),
        }
        self.set("image", name);
        if !image.inherits_stop_signal {
            self.set("stop_signal", format!("SIG{}", self.service.stop.signal));
        }
    }

    fn export_container(&mut self, container: &Container) {
        let service = self.service;
        if let Some(words) = &container.entrypoint {
            *self.field("entrypoint") = self.words("entrypoint", words);
        }
        let command = self.words("run", &service.run);
        self.set("command", command);
        self.set("working_dir", container.workdir.as_deref().map(escape));
        self.set("user", service.user.as_deref().map(escape));
        self.set("hostname", container.hostname.clone());
        self.set("networks.default.aliases", container.aliases.clone());
        self.set("cap_add", container.cap_add.clone());
        self.set("cap_drop", container.cap_drop.clone());
        self.set("read_only", container.read_only);
        self.set("init", !container.without_init);
        self.set("stop_grace_period", duration(service.stop.grace));
        for (name, address) in &container.hosts {
            let address = if address == "host" { "host-gateway" } else { address };
            self.push("extra_hosts", format!("{name}:{address}").into());
        }
        for (name, (soft, hard)) in &container.ulimits {
            self.field("ulimits")[name] = json!({"soft": soft, "hard": hard});
        }
    }

    fn export_ports(&mut self) {
        let service = self.service;
        for port in &service.ports {
            let (key, number) = (format!("ports.{}.publish", port.name), service.static_port(port));
            for address in &port.publish {
                if !self.options.for_swarm && service.instances > 1 {
                    self.omit(&key, "several instances cannot share a host port in Compose");
                } else if address.ip().is_unspecified() {
                    self.push("ports", format!("{}:{number}", address.port()).into());
                } else if self.options.for_swarm {
                    self.omit(&key, "Swarm would publish it on every address");
                } else {
                    self.push("ports", format!("{address}:{number}").into());
                }
            }
        }
    }

    fn export_health(&mut self) {
        let service = self.service;
        let Some(probe) = &service.health.ready else { return };
        let Some(test) = health_command(service) else {
            return self.omit("health.ready", "Docker checks health only with an `exec:` probe");
        };
        let start = service.health.start.as_ref().unwrap_or(probe);
        self.set("healthcheck.test", test);
        self.set("healthcheck.interval", duration(service.health.ready_interval()));
        self.set("healthcheck.timeout", duration(probe.timeout));
        // Docker gives up on an unhealthy container, so one failed check must not suffice.
        self.set("healthcheck.retries", probe.failure_threshold.max(3));
        self.set("healthcheck.start_period", duration(start.grace));
    }

    fn export_scale(&mut self) {
        let Service { resources, instances, data, place, .. } = self.service;
        let cpus = resources.cpu_millis.map(|millis| (f64::from(millis) / 1000.0).to_string());
        self.set("deploy.resources.limits.cpus", cpus);
        self.set("deploy.resources.limits.memory", resources.memory.map(|it| it.to_string()));
        self.set("deploy.resources.limits.pids", resources.pids);
        if *instances > 1 && (data.is_some() || self.service.exclusive_volumes().next().is_some()) {
            self.omit("instances", "replicas would write to the same volume, so only one runs");
        } else if *instances != 1 && !place.per_node {
            self.set("deploy.replicas", *instances);
        }
    }

    fn export_for_compose(&mut self, container: &Container, image: &Image) {
        let (app, service) = (self.app, self.service);
        self.set("platform", image.platform.clone());
        self.set("shm_size", container.shm_size);
        match container.network {
            NetworkMode::Host => {
                self.set("network_mode", "host");
                self.omit(
                    "network",
                    "services' names do not resolve to or from the host's network",
                );
            }
            NetworkMode::None => self.set("network_mode", "none"),
            NetworkMode::Private => {}
        }
        match restart_policy(service) {
            (RestartWhen::Never, _) => {}
            (_, Some(retries)) => self.set("restart", format!("on-failure:{retries}")),
            (RestartWhen::Always, None) => self.set("restart", "unless-stopped"),
            (RestartWhen::OnFailure, None) => self.set("restart", "on-failure"),
        }
        for need in &service.needs {
            let needed = app.services.get(&need.service).filter(|it| it.image().is_some());
            let Some(needed) = needed else { continue };
            let condition = match need.condition {
                NeedCondition::Done => "service_completed_successfully",
                NeedCondition::Ready if health_command(needed).is_some() => "service_healthy",
                NeedCondition::Ready => {
                    self.omit("needs", &format!("waits only until {} has started", needed.name));
                    "service_started"
                }
                NeedCondition::Started => "service_started",
            };
            self.field("depends_on")[&needed.name] = json!({"condition": condition});
        }
        self.omit_used([
            ("place", !service.place.require.is_empty() || service.place.spread.is_some()),
            ("update", service.update_order.is_some() && !service.stops_first()),
            ("update.parallel", service.update_parallel.is_some()),
        ]);
    }

    fn export_for_swarm(&mut self, container: &Container) {
        let service = self.service;
        let (when, retries) = restart_policy(service);
        let condition = match when {
            RestartWhen::Always => "any",
            RestartWhen::Never => "none",
            RestartWhen::OnFailure => "on-failure",
        };
        self.set("deploy.restart_policy.condition", condition);
        self.set("deploy.restart_policy.max_attempts", retries);
        self.set("deploy.mode", service.place.per_node.then_some("global"));
        self.set("deploy.update_config.order", (!service.stops_first()).then_some("start-first"));
        self.set("deploy.update_config.parallelism", service.update_parallel);
        for condition in &service.place.require {
            let Some((label, value)) = condition.split_once('=') else {
                self.omit("place.require", &format!("Swarm needs a value for {condition}"));
                continue;
            };
            let operator = if label.ends_with('!') { "=" } else { "==" };
            self.push(
                "deploy.placement.constraints",
                format!("node.labels.{label}{operator}{value}").into(),
            );
        }
        if let Some(label) = &service.place.spread {
            self.push(
                "deploy.placement.preferences",
                json!({"spread": format!("node.labels.{label}")}),
            );
        }
        if service.has_local_data() {
            self.omit(
                "volumes",
                "Swarm may move the service away from them; constrain it to one node",
            );
        }
        self.omit_used([
            ("needs", !service.needs.is_empty()),
            ("network", container.network != NetworkMode::Private),
            ("platform", service.image().is_some_and(|image| image.platform.is_some())),
            ("shm_size", container.shm_size.is_some()),
        ]);
    }
}

/// Returns the condition, and the maximum number of restarts. Docker takes 0 for no limit.
fn restart_policy(service: &Service) -> (RestartWhen, Option<u32>) {
    let retries = service.restart.tries.map(|tries| tries.saturating_sub(1));
    match service.restart.when {
        _ if retries == Some(0) => (RestartWhen::Never, None),
        RestartWhen::Always if service.kind == Kind::Task => (RestartWhen::OnFailure, retries),
        when => (when, retries),
    }
}

fn health_command(service: &Service) -> Option<Value> {
    match &service.health.ready.as_ref()?.action {
        ProbeAction::Exec { command } => Some(json!(["CMD-SHELL", escape(command)])),
        ProbeAction::ExecArgs { args } => {
            Some(["CMD"].into_iter().chain(args.iter().map(String::as_str)).map(escape).collect())
        }
        _ => None,
    }
}

fn duration(duration: Duration) -> String {
    format!("{}s", duration.as_secs_f64())
}
