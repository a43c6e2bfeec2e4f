//! Finds the keys of a manifest that have no counterpart on Kubernetes.
//!
//! The specification's types are destructured without `..`, so that a new key needs a decision here.

use std::collections::BTreeMap;
use std::fmt;

use synod_spec::{
    App, Container, Health, Kind, MountSource, NeedCondition, NetworkMode, ProbeAction, Reload,
    Resources, Restart, RestartWhen, RouteAction, Service, Stop, UpdateOrder,
};

use crate::shape::{
    addressed_routes, is_label, public_service, scales_by_requests, uses_gateway, uses_slot,
    workload_kind,
};
use crate::{ObjectKind, names};

/// Kubernetes appends 11 characters to a workload's name, and uses the result as a label.
const NAME_BYTES_MAX: usize = 52;

/// A key that Kubernetes cannot express.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsupported {
    /// The dotted path in the manifest.
    pub key: String,
    pub remedy: String,
}

impl Unsupported {
    pub(crate) fn new(key: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { key: key.into(), remedy: remedy.into() }
    }
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.remedy)
    }
}

/// Lists the keys that keep an app from running on Kubernetes. Its images need not be built yet.
#[must_use]
pub fn check(app: &App) -> Vec<Unsupported> {
    let mut found = check_services(app);
    for service in app.services.values() {
        let mut checker = ServiceChecker { app, service, found };
        checker.check_automation();
        found = checker.found;
    }
    found.extend(check_names(app));
    for route in app.routes.values() {
        if let RouteAction::Tcp { port } = route.action
            && matches!(port, ..1024 | 7979..=names::APP_API_PORT | names::GATEWAY_HTTP_PORT | names::GATEWAY_HTTPS_PORT)
        {
            let remedy =
                format!("a gateway Pod cannot open port {port}; choose another one above 1023");
            found.push(Unsupported::new(format!("route.{}.tcp", route.name), remedy));
        }
    }
    found
}

pub(crate) fn check_services(app: &App) -> Vec<Unsupported> {
    let check = |service| {
        let mut checker = ServiceChecker { app, service, found: Vec::new() };
        checker.check_keys();
        checker.found
    };
    app.services.values().flat_map(check).collect()
}

/// Checks that the app's Services have distinct names, and that the derived names are valid.
fn check_names(app: &App) -> Vec<Unsupported> {
    let mut wanted = Vec::new();
    for service in app.services.values() {
        let key = format!("service.{}", service.name);
        let aliases = service.container.iter().flat_map(|container| &container.aliases);
        wanted.extend(aliases.map(|alias| (alias.clone(), format!("{key}.aliases"))));
        for port in service.ports.iter().filter(|port| uses_gateway(app, service, port)) {
            let name = names::gateway_service(&service.name, &port.name);
            wanted.push((name, format!("{key}.ports.{}", port.name)));
        }
        if service.ports.iter().flat_map(|port| &port.publish).any(|it| it.ip().is_unspecified()) {
            wanted.push((public_service(service), format!("{key}.ports")));
        }
        wanted.push((service.name.clone(), key));
    }
    for route in addressed_routes(app) {
        wanted
            .push((names::route_service(&app.name, &route.name), format!("route.{}", route.name)));
    }
    let mut owners = BTreeMap::new();
    let check = |(name, key): (String, String)| {
        let problem = if name.len() > 63 {
            "has more than 63 characters".to_owned()
        } else if [names::APP_API_SERVICE, names::GATEWAYS, names::SERVERS].contains(&&*name) {
            "belongs to Synod".to_owned()
        } else {
            format!("is also needed by {}", owners.insert(name.clone(), key.clone())?)
        };
        Some(Unsupported::new(key, format!("the Service name {name} {problem}; rename it")))
    };
    wanted.into_iter().filter_map(check).collect()
}

struct ServiceChecker<'a> {
    app: &'a App,
    service: &'a Service,
    found: Vec<Unsupported>,
}

impl ServiceChecker<'_> {
    fn refuse_if(&mut self, condition: bool, key: &str, remedy: &str) {
        if condition {
            let key = format!("service.{}.{key}", self.service.name);
            self.found.push(Unsupported::new(key.trim_end_matches('.'), remedy));
        }
    }

    fn check_keys(&mut self) {
        let Service {
            name,
            ports,
            reload,
            health: Health { ready, live, start },
            restart,
            stop: Stop { signal, grace: _ },
            update_order,
            update_parallel,
            container,
            artifact,
            external,
            // Has no effect without a catalog.
            consul: _,
            resources: Resources { memory: _, cpu_millis: _, pids },
            // `synod up` handles these.
            dir: _,
            build: _,
            env_files: _,
            watch: _,
            // These have counterparts.
            kind: _,
            run: _,
            data: _,
            instances: _,
            needs: _,
            env: _,
            files: _,
            user: _,
            close_stdin: _,
            merge_otel_env: _,
            resilience: _,
            place: _,
            schedule: _,
            singleton: _,
            // `check_automation` handles these.
            rollout: _,
            autoscale: _,
        } = self.service;
        if external.is_some() {
            let remedy =
                "Synod has no Consul catalog on Kubernetes; put the service's address in `env`";
            return self.found.push(Unsupported::new(format!("external.{name}"), remedy));
        }
        let (Some(container), Some(image)) = (container, self.service.image()) else {
            let key = if artifact.is_some() { "artifact" } else { "image" };
            self.refuse_if(
                true,
                key,
                "Kubernetes runs only images; set `image` or `build.dockerfile`",
            );
            return;
        };
        let remedy = "the name must start with a letter and have at most 52 characters; rename it";
        self.refuse_if(!is_label(name) || name.len() > NAME_BYTES_MAX, "", remedy);
        for port in ports {
            self.refuse_if(
                port.publish.iter().any(|it| !it.ip().is_loopback() && !it.ip().is_unspecified()),
                &format!("ports.{}.publish", port.name),
                "the cluster chooses a Service's address; use \"0.0.0.0:PORT\" or a route",
            );
        }
        for (key, probe) in
            [("health.ready", ready), ("health.live", live), ("health.start", start)]
        {
            let reads_log =
                probe.as_ref().is_some_and(|it| matches!(it.action, ProbeAction::Log { .. }));
            self.refuse_if(
                reads_log,
                key,
                "Kubernetes has no `log:` probe; use http, grpc, tcp or exec",
            );
        }
        self.refuse_if(
            matches!(reload, Reload::Http { .. } | Reload::Signal(_)),
            "reload",
            "Kubernetes does not report when it has replaced a file; use \"roll\" or \"none\"",
        );
        let remedy =
            "Kubernetes sends the image's signal; set STOPSIGNAL in the Dockerfile instead";
        self.refuse_if(signal != "TERM" && !image.inherits_stop_signal, "stop.signal", remedy);
        self.check_update(*update_order, *update_parallel);
        self.refuse_if(
            pids.is_some(),
            "resources.pids",
            "the kubelet sets this limit; remove the key",
        );
        self.check_restart(restart);
        self.check_container(container);
        self.check_storage();
    }

    fn check_update(&mut self, order: Option<UpdateOrder>, parallel: Option<u32>) {
        if workload_kind(self.service) == ObjectKind::StatefulSet {
            let remedy = "a StatefulSet stops a Pod before it starts the new one; remove the key";
            self.refuse_if(order == Some(UpdateOrder::StartFirst), "update.order", remedy);
            let remedy = "a StatefulSet replaces one Pod at a time; remove the key";
            self.refuse_if(parallel > Some(1), "update.parallel", remedy);
        }
    }

    /// An export omits these keys for another reason.
    fn check_automation(&mut self) {
        let (service, is_meshed) = (self.service, self.app.mesh.is_some());
        if let Some(policy) = &service.rollout {
            let key = if policy.is_blue_green() { "update.blue_green" } else { "update.canary" };
            let remedy = "calls in a mesh bypass the gateways, which divide the requests; remove \
                          the key or `mesh`";
            self.refuse_if(is_meshed, key, remedy);
            let remedy = "only a Deployment can run two versions; remove the key, or the \
                          service's volumes and ${instance.slot}";
            self.refuse_if(workload_kind(service) != ObjectKind::Deployment, key, remedy);
        }
        let remedy = "calls in a mesh bypass the gateways, which count the requests; use `cpu`";
        self.refuse_if(is_meshed && scales_by_requests(service), "instances.requests", remedy);
    }

    fn check_restart(&mut self, restart: &Restart) {
        let Restart { backoff_min, backoff_max, reset, ok_exit, tries: _, when } = restart;
        let remedy = "Kubernetes has its own restart delays; remove the key";
        let backoff = (backoff_min.as_millis(), backoff_max.as_millis());
        self.refuse_if(backoff != (1000, 60_000), "restart.backoff", remedy);
        self.refuse_if(reset.as_millis() != 60_000, "restart.reset", remedy);
        let remedy = "a Job succeeds only with exit code 0; convert the code in the command";
        self.refuse_if(
            self.service.kind == Kind::Task && *ok_exit != [0],
            "restart.ok_exit",
            remedy,
        );
        self.refuse_if(
            *when != RestartWhen::Always && !self.is_compose_server(),
            "restart.when",
            "Kubernetes always restarts a service; use \"always\" (in a Compose file, \
             `restart: always`), or make it a task",
        );
    }

    /// Compose's default is not to restart, even for a server, which is not meant to finish.
    /// After conversion, only `discovery_env = false` shows that a service came from Compose.
    fn is_compose_server(&self) -> bool {
        let Self { app, service, .. } = self;
        let mut needs = app.services.values().flat_map(|other| &other.needs);
        service.container.as_ref().is_some_and(|container| container.without_discovery_env)
            && (!service.ports.is_empty() || service.health.ready.is_some())
            && !needs
                .any(|need| need.service == service.name && need.condition == NeedCondition::Done)
    }

    fn check_container(&mut self, container: &Container) {
        let Container {
            network,
            hostname,
            aliases,
            hosts,
            ulimits,
            // These have counterparts.
            image: _,
            entrypoint: _,
            workdir: _,
            mounts: _,
            cap_add: _,
            cap_drop: _,
            read_only: _,
            without_init: _,
            without_discovery_env: _,
            shm_size: _,
            meshed: _,
        } = container;
        let remedy = "every Pod is on the cluster's network; remove the key";
        self.refuse_if(*network != NetworkMode::Private, "network", remedy);
        let remedy = "the node's container runtime sets these limits; remove the key";
        self.refuse_if(!ulimits.is_empty(), "ulimits", remedy);
        let remedy = "a Pod cannot reach this machine as \"host\"; give an IP address";
        self.refuse_if(hosts.values().any(|address| address == "host"), "hosts", remedy);
        let has_numbered_pods =
            matches!(workload_kind(self.service), ObjectKind::Job | ObjectKind::StatefulSet);
        let remedy = "a StatefulSet or Job sets the host names of its Pods; use `aliases`";
        self.refuse_if(hostname.is_some() && has_numbered_pods, "hostname", remedy);
        let names = aliases.iter().map(|alias| ("aliases", alias));
        for (key, name) in names.chain(hostname.iter().map(|name| ("hostname", name))) {
            let remedy =
                format!("{name} is not a DNS label; use a-z, 0-9 and -, and start with a letter");
            self.refuse_if(!is_label(name), key, &remedy);
        }
    }

    fn check_storage(&mut self) {
        let service = self.service;
        for mount in service.mounts() {
            let problem = match &mount.source {
                MountSource::Bind(_) => {
                    "is a path on this machine; use `files` or a volume, or copy it into the image"
                }
                MountSource::File(_) if service.reload == Reload::None => {
                    "is a single file, which Kubernetes never updates; use reload = \"roll\""
                }
                MountSource::Anonymous if service.place.per_node => {
                    "needs a claim for each node, which a DaemonSet lacks; mount a tmpfs there"
                }
                MountSource::Volume { name, shared: false } if self.has_competing_writers(name) => {
                    "has several writers, which Kubernetes does not keep apart; set shared = true"
                }
                MountSource::Anonymous
                | MountSource::File(_)
                | MountSource::Tmpfs { .. }
                | MountSource::Volume { .. } => continue,
            };
            self.refuse_if(true, "volumes", &format!("the mount at {} {problem}", mount.target));
        }
        let has_many_tasks = service.kind == Kind::Task && service.instances > 1;
        let remedy = "only a StatefulSet has a claim for each Pod; use kind = \"service\" or a shared volume";
        self.refuse_if(
            service.data.is_some() && (service.place.per_node || has_many_tasks),
            "data",
            remedy,
        );
        let remedy = "the Pods of a DaemonSet have no ${instance.slot}; use ${instance.id}";
        self.refuse_if(service.place.per_node && uses_slot(service), "kind", remedy);
    }

    fn has_competing_writers(&self, volume: &str) -> bool {
        let writes = |service: &&Service| service.exclusive_volumes().any(|name| name == volume);
        let writers = self.app.services.values().filter(writes);
        writers.map(|it| it.instances + u32::from(it.place.per_node)).sum::<u32>() > 1
    }
}
