//! Renders a Pod template.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use synod_spec::{ImageSource, Kind, Placement, ProbeRole};

use super::network::container_port_name;
use super::storage::{PodStorage, quantity};
use super::values::ValueSources;
use super::{RenderError, RenderMode, ServiceRenderer, probes, seconds};
use crate::names;
use crate::shape::{NumericUser, is_label, port_numbers};

/// The time for which a terminating Pod keeps serving, while gateways and nodes remove its address.
const DRAIN_SECONDS: u64 = 5;

impl ServiceRenderer<'_> {
    pub(super) fn pod_template(
        &self,
        sources: &ValueSources,
        storage: &PodStorage,
    ) -> Result<Value, RenderError> {
        let service = self.service;
        let user = self.user()?;
        let drain = (!service.ports.is_empty()).then_some(DRAIN_SECONDS);
        let mut main = self.main_container(sources, storage)?;
        main["securityContext"] = self.container_security(user);
        main["lifecycle"] =
            drain.map(|time| json!({ "preStop": { "sleep": { "seconds": time } } })).into();
        let pull_secrets = sources.login.iter().chain(&self.installation.pull_secret);
        let mut spec = json!({
            "containers": [main],
            "volumes": Vec::from_iter(storage.volumes.values()),
            "securityContext": self.pod_security(user),
            "terminationGracePeriodSeconds": seconds(service.stop.grace) + drain.unwrap_or(0),
            "imagePullSecrets": pull_secrets.map(|name| json!({ "name": name })).collect::<Value>(),
            "hostname": self.container.hostname.as_ref().filter(|name| is_label(name)),
            "hostAliases": self.host_aliases(),
            "serviceAccountName": self.account(),
            // Unless Synod manages this alias too, the API server restores a removed name from it.
            "serviceAccount": self.account(),
            "automountServiceAccountToken": false,
            // Service links would set `<NAME>_PORT` to a URL.
            "enableServiceLinks": false,
            // The pause container becomes process 1, and reaps orphans.
            "shareProcessNamespace": !self.container.without_init,
        });
        self.place(&mut spec);
        if self.has_fencing_token() {
            spec["schedulingGates"] = json!([{ "name": names::FENCING_TOKEN }]);
        }
        let annotations = (self.mode == RenderMode::Managed)
            .then(|| json!({ names::PORTS_ANNOTATION: json!(port_numbers(service)).to_string() }));
        let mut metadata = json!({ "labels": self.labels(), "annotations": annotations });
        if let Some((provider, mesh)) = self.sidecar().zip(self.app.mesh.as_ref()) {
            provider.inject_service(&mut metadata, mesh.mode);
        }
        Ok(json!({ "metadata": metadata, "spec": spec }))
    }

    pub(super) fn image(&self) -> Result<String, RenderError> {
        match self.container.image.as_ref().map(|image| (&image.source, &image.digest)) {
            Some((ImageSource::Reference(name), Some(digest))) if !name.contains('@') => {
                Ok(format!("{name}@{digest}"))
            }
            Some((ImageSource::Reference(name), _)) => Ok(name.clone()),
            _ => Err(self.error("image", "is not in a registry; deploy with `synod up`")),
        }
    }

    fn main_container(
        &self,
        sources: &ValueSources,
        storage: &PodStorage,
    ) -> Result<Value, RenderError> {
        let (service, health) = (self.service, &self.service.health);
        let (command, args) = match self.container.entrypoint.as_deref() {
            // An empty `command` would select the image's entry point.
            Some([]) => (&service.run[..], &[][..]),
            entrypoint => (entrypoint.unwrap_or_default(), &service.run[..]),
        };
        let ports = service.ports.iter();
        let ports = ports.map(|port| json!({ "name": container_port_name(port), "containerPort": service.static_port(port) }));
        Ok(json!({
            "name": names::CONTAINER,
            "image": self.image()?,
            "command": self.words(command)?,
            "args": self.words(args)?,
            "workingDir": self.container.workdir,
            "env": self.variables(sources)?,
            "envFrom": self.variable_sources(),
            "ports": ports.collect::<Value>(),
            "volumeMounts": Vec::from_iter(storage.mounts.values()),
            "resources": self.resources(),
            "stdin": (service.kind == Kind::Service && !service.close_stdin).then_some(true),
            "readinessProbe": probes::render(service, ProbeRole::Ready, health.ready.as_ref()),
            "livenessProbe": probes::render(service, ProbeRole::Live, health.live.as_ref()),
            "startupProbe": probes::render(service, ProbeRole::Start, health.start.as_ref()),
        }))
    }

    fn resources(&self) -> Option<Value> {
        let cores = |millis: u32| {
            if millis.is_multiple_of(1000) {
                (millis / 1000).to_string()
            } else {
                format!("{millis}m")
            }
        };
        let resources = self.service.resources;
        let (memory, cpu) = (resources.memory.map(quantity), resources.cpu_millis.map(cores));
        let amounts = json!({ "memory": memory, "cpu": cpu });
        memory.or(cpu).map(|_| json!({ "requests": amounts, "limits": amounts }))
    }

    fn user(&self) -> Result<Option<NumericUser>, RenderError> {
        let parse =
            |text| NumericUser::parse(text).ok_or_else(|| self.error("user", NumericUser::REMEDY));
        self.service.user.as_deref().map(parse).transpose()
    }

    fn pod_security(&self, user: Option<NumericUser>) -> Value {
        let mut context = json!({
            "seccompProfile": { "type": "RuntimeDefault" },
            "runAsUser": user.map(|user| user.uid),
            "runAsGroup": user.and_then(|user| user.gid),
        });
        let Some(user) = user.filter(|user| user.uid != 0) else { return context };
        context["runAsNonRoot"] = true.into();
        context["fsGroup"] = user.gid.unwrap_or(user.uid).into();
        context["fsGroupChangePolicy"] = "OnRootMismatch".into();
        if port_numbers(self.service).values().any(|number| *number < 1024) {
            context["sysctls"] =
                json!([{ "name": "net.ipv4.ip_unprivileged_port_start", "value": "0" }]);
        }
        context
    }

    /// Root keeps the runtime's default capabilities, which images need in order to switch users.
    fn container_security(&self, user: Option<NumericUser>) -> Value {
        let (mut add, mut drop) = (self.container.cap_add.clone(), self.container.cap_drop.clone());
        if user.is_some_and(|user| user.uid != 0) {
            // A program with this file capability, such as Caddy, cannot start without it.
            if !add.iter().chain(&drop).any(|name| name == "ALL" || name == "NET_BIND_SERVICE") {
                add.push("NET_BIND_SERVICE".to_owned());
            }
            drop = vec!["ALL".to_owned()];
        }
        let has_changes = !add.is_empty() || !drop.is_empty();
        json!({
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": self.container.read_only.then_some(true),
            "capabilities": has_changes.then(|| json!({ "add": add, "drop": drop })),
        })
    }

    fn host_aliases(&self) -> Value {
        let mut by_address = BTreeMap::<_, Vec<_>>::new();
        for (name, address) in self.container.hosts.iter().filter(|(_, address)| *address != "host")
        {
            by_address.entry(address).or_default().push(name);
        }
        by_address
            .iter()
            .map(|(address, names)| json!({ "ip": address, "hostnames": names }))
            .collect()
    }

    fn place(&self, spec: &mut Value) {
        let Placement { require, spread, architecture, per_node: _ } = &self.service.place;
        let platform =
            self.service.image().and_then(|image| image.platform.as_ref()?.split('/').nth(1));
        if let Some(architecture) = architecture.as_deref().or(platform) {
            spec["nodeSelector"] = json!({ "kubernetes.io/arch": architecture });
        }
        if !require.is_empty() {
            let conditions: Value =
                require.iter().map(|condition| node_condition(condition)).collect();
            spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
                json!({ "nodeSelectorTerms": [{ "matchExpressions": conditions }] });
        }
        // Without constraints, the scheduler spreads over zones and nodes, also if there are no zones.
        if let Some(label) = spread {
            let constraint = |key| {
                json!({
                    "topologyKey": key,
                    "maxSkew": 1,
                    "whenUnsatisfiable": "ScheduleAnyway",
                    "labelSelector": { "matchLabels": self.labels() },
                })
            };
            let mut keys = vec![node_label(label), "kubernetes.io/hostname"];
            keys.dedup();
            spec["topologySpreadConstraints"] = keys.into_iter().map(constraint).collect();
        }
    }
}

fn node_condition(condition: &str) -> Value {
    let (label, operator, value) = match condition.split_once('=') {
        None => (condition, "Exists", None),
        Some((label, value)) => match label.strip_suffix('!') {
            Some(label) => (label, "NotIn", Some(value)),
            None => (label, "In", Some(value)),
        },
    };
    json!({ "key": node_label(label), "operator": operator, "values": [value] })
}

fn node_label(label: &str) -> &str {
    if label == Placement::DEFAULT_SPREAD { "topology.kubernetes.io/zone" } else { label }
}
