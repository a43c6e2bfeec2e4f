//! Builds an instance's environment and arguments, with all references resolved.

use std::collections::BTreeMap;
use std::fmt::Write;

use synod_registry::{AddressKey, StableAddress};
pub use synod_spec::variable_name;
use synod_spec::{
    App, EndpointPart, Port, Route, Service, Template, TemplateSegment, opentelemetry,
};
use synod_sys::user::SystemUser;

use crate::container::DATA_PATH;

/// The stable addresses that the gateway has bound.
pub(crate) type AddressBook = BTreeMap<AddressKey, StableAddress>;

/// Variables that are set unless the caller or the manifest sets them.
const DEFAULTS: [(&str, &str); 1] = [
    // Python buffers up to 8 KiB of output that does not go to a terminal, possibly for hours.
    ("PYTHONUNBUFFERED", "1"),
];

/// Variables that point to one user's files and sockets.
const PER_USER_VARIABLES: [&str; 7] = [
    "DBUS_SESSION_BUS_ADDRESS",
    "MAIL",
    "XDG_CACHE_HOME",
    "XDG_CONFIG_HOME",
    "XDG_DATA_HOME",
    "XDG_RUNTIME_DIR",
    "XDG_STATE_HOME",
];

/// Returns the variables that every instance gets for service discovery: `<NAME>_URL`,
/// `<NAME>_HOST` and `<NAME>_PORT` for the first port of each service. Omits addresses that are not
/// bound yet.
#[must_use]
pub fn service_environment(
    app: &App,
    addresses: &BTreeMap<AddressKey, StableAddress>,
) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    for service in app.services.values() {
        let Some(port) = service.ports.first() else { continue };
        let key = AddressKey::service(&app.name, &service.name, &port.name);
        let Some(address) = addresses.get(&key) else { continue };
        let name = variable_name(&service.name);
        variables.insert(format!("{name}_URL"), url(address, service, port));
        variables.insert(format!("{name}_HOST"), address.host.to_string());
        variables.insert(format!("{name}_PORT"), address.port.to_string());
    }
    variables
}

/// Returns the stable URLs of an app's services, by service and port. Omits addresses that are not
/// bound yet.
#[must_use]
pub fn service_urls(
    app: &App,
    addresses: &BTreeMap<AddressKey, StableAddress>,
) -> BTreeMap<String, BTreeMap<String, String>> {
    let urls = |service: &Service| {
        let ports = service.ports.iter().filter_map(|port| {
            let key = AddressKey::service(&app.name, &service.name, &port.name);
            Some((port.name.clone(), url(addresses.get(&key)?, service, port)))
        });
        (service.name.clone(), ports.collect())
    };
    app.services.values().map(urls).collect()
}

/// Builds the command and environment of one instance.
pub(crate) struct EnvironmentBuilder<'a> {
    pub(crate) app: &'a App,
    pub(crate) service: &'a Service,
    pub(crate) instance: &'a str,
    pub(crate) slot: u32,
    /// The number of its data directory, if it has one.
    pub(crate) directory: u32,
    pub(crate) ports: &'a BTreeMap<String, u16>,
    pub(crate) addresses: &'a AddressBook,
    /// The user that the manifest names, if any.
    pub(crate) user: Option<&'a SystemUser>,
    /// The base environment, to which Synod and the manifest add.
    pub(crate) inherited: &'a BTreeMap<String, String>,
    /// `SYNOD_URL` and `SYNOD_TOKEN`. The manifest may override them.
    pub(crate) api_variables: &'a BTreeMap<String, String>,
}

/// A referenced address that is not bound yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnboundAddress(pub(crate) AddressKey);

impl std::fmt::Display for UnboundAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.0 {
            AddressKey::Route { route, .. } => {
                write!(f, "waiting for the gateway to bind route {route}")
            }
            AddressKey::Service { service, port, .. } => {
                write!(f, "waiting for the gateway to bind service {service}, port {port}")
            }
        }
    }
}

impl EnvironmentBuilder<'_> {
    /// Returns the program and its arguments.
    pub(crate) fn command(&self) -> Result<Vec<String>, UnboundAddress> {
        self.service.run.iter().map(|template| self.render(template)).collect()
    }

    /// Returns the full environment. Injected variables override inherited ones, and the manifest
    /// overrides both.
    pub(crate) fn environment(&self) -> Result<BTreeMap<String, String>, UnboundAddress> {
        let mut environment = self.inherited.clone();
        if let Some(user) = self.user {
            set_login_variables(&mut environment, user);
        }
        let container = self.service.container.as_ref();
        let injects_all = container.is_none_or(|container| !container.without_discovery_env);
        for (name, value) in DEFAULTS.into_iter().filter(|_| injects_all) {
            environment.entry(name.to_owned()).or_insert_with(|| value.to_owned());
        }
        let injected = self.injected_variables().into_iter();
        environment.extend(injected.filter(|(name, _)| injects_all || name.starts_with("SYNOD_")));
        for (name, value) in self.api_variables {
            environment.entry(name.clone()).or_insert_with(|| value.clone());
        }
        for (key, template) in &self.service.env {
            environment.insert(key.clone(), self.render(template)?);
        }
        let identity = [&*self.app.name, &*self.service.name, self.instance];
        let has_own_otel = environment.keys().any(|name| name.starts_with(opentelemetry::PREFIX));
        if self.service.merge_otel_env || injects_all && !has_own_otel {
            let has_endpoint_option = self.service.merge_otel_env
                && (self.service.run_words().iter().chain(environment.values()))
                    .any(|text| opentelemetry::sets_endpoint(text));
            opentelemetry::inject(
                &mut environment,
                self.api_variables,
                identity,
                has_endpoint_option,
            );
        }
        Ok(environment)
    }

    /// Returns the first injected service address that is not bound yet.
    pub(crate) fn first_unbound_address(&self) -> Option<UnboundAddress> {
        let keys = self.app.services.values().filter_map(|service| self.first_port_key(service));
        keys.into_iter().find(|key| !self.addresses.contains_key(key)).map(UnboundAddress)
    }

    fn injected_variables(&self) -> BTreeMap<String, String> {
        let mut variables = BTreeMap::from([
            ("SYNOD_APP".to_owned(), self.app.name.clone()),
            ("SYNOD_SERVICE".to_owned(), self.service.name.clone()),
            ("SYNOD_INSTANCE".to_owned(), self.instance.to_owned()),
            ("SYNOD_SLOT".to_owned(), self.slot.to_string()),
        ]);
        let data = self.service.numbered_data_dir(self.slot, self.directory);
        // Set `PWD` as a shell would, because some programs trust it over `getcwd`.
        let (pwd, data) = if self.service.image().is_some() {
            (None, data.map(|_| DATA_PATH.into()))
        } else {
            (Some(self.service.dir.clone()), data)
        };
        for (name, directory) in [("PWD", pwd), ("SYNOD_DATA", data)] {
            let text =
                directory.and_then(|directory| directory.into_os_string().into_string().ok());
            variables.extend(text.map(|directory| (name.to_owned(), directory)));
        }
        variables.extend(service_environment(self.app, self.addresses));
        for (index, port) in self.service.ports.iter().enumerate() {
            let Some(number) = self.ports.get(&port.name) else { continue };
            if index == 0 {
                variables.insert("PORT".to_owned(), number.to_string());
            }
            variables.insert(format!("PORT_{}", variable_name(&port.name)), number.to_string());
        }
        variables
    }

    fn first_port_key(&self, service: &Service) -> Option<AddressKey> {
        let port = service.ports.first()?;
        Some(AddressKey::service(&self.app.name, &service.name, &port.name))
    }

    fn render(&self, template: &Template) -> Result<String, UnboundAddress> {
        let mut text = String::new();
        for segment in &template.segments {
            match segment {
                TemplateSegment::AppName => text.push_str(&self.app.name),
                // `ResolvedValues::substitute` has replaced these.
                TemplateSegment::Config { .. }
                | TemplateSegment::InstanceFiles
                | TemplateSegment::Secret { .. } => {}
                TemplateSegment::Env { name, default } => {
                    let set = self.inherited.get(name).filter(|value| !value.is_empty());
                    text.push_str(set.or(default.as_ref()).map_or("", String::as_str));
                }
                TemplateSegment::InstanceId => text.push_str(self.instance),
                TemplateSegment::InstancePort { port } => {
                    if let Some(number) = self.ports.get(port) {
                        let _ = write!(text, "{number}");
                    }
                }
                TemplateSegment::InstanceSlot => {
                    let _ = write!(text, "{}", self.slot);
                }
                TemplateSegment::Literal(literal) => text.push_str(literal),
                TemplateSegment::Route { route, part } => text.push_str(&self.route(route, *part)?),
                TemplateSegment::Service { service, port, part } => {
                    text.push_str(&self.service(service, port, *part)?);
                }
            }
        }
        Ok(text)
    }

    fn route(&self, route: &str, part: EndpointPart) -> Result<String, UnboundAddress> {
        let address = self.address(AddressKey::route(&self.app.name, route))?;
        Ok(match part {
            EndpointPart::Host => address.host.to_string(),
            EndpointPart::Port => address.port.to_string(),
            EndpointPart::Url => {
                let route = self.app.routes.get(route);
                let scheme = route.and_then(|route| self.tcp_scheme(route)).unwrap_or("http");
                let path = route.map_or("", |route| &route.path);
                let is_exact = route.is_some_and(|route| route.conditions.exact);
                let path = if is_exact { path } else { path.trim_end_matches('/') };
                format!("{scheme}://{address}{path}")
            }
        })
    }

    /// Returns the URL scheme of the port that a `tcp` route relays to.
    fn tcp_scheme(&self, route: &Route) -> Option<&'static str> {
        let target = route.to.first().filter(|_| route.is_tcp())?;
        let service = self.app.services.get(&target.service)?;
        Some(service.url_scheme(service.ports.iter().find(|port| port.name == target.port)?))
    }

    fn service(
        &self,
        service: &str,
        port: &str,
        part: EndpointPart,
    ) -> Result<String, UnboundAddress> {
        let address = self.address(AddressKey::service(&self.app.name, service, port))?;
        let service = self.app.services.get(service);
        let spec = service.and_then(|service| {
            Some((service, service.ports.iter().find(|spec| spec.name == port)?))
        });
        Ok(match (part, spec) {
            (EndpointPart::Host, _) => address.host.to_string(),
            (EndpointPart::Port, _) => address.port.to_string(),
            (EndpointPart::Url, Some((service, port))) => url(&address, service, port),
            (EndpointPart::Url, None) => format!("http://{address}"),
        })
    }

    fn address(&self, key: AddressKey) -> Result<StableAddress, UnboundAddress> {
        self.addresses.get(&key).copied().ok_or(UnboundAddress(key))
    }
}

fn url(address: &StableAddress, service: &Service, port: &Port) -> String {
    format!("{}://{address}", service.url_scheme(port))
}

/// Sets the variables that a login as `user` would set, and removes those that point to another
/// user's files.
fn set_login_variables(environment: &mut BTreeMap<String, String>, user: &SystemUser) {
    environment.retain(|name, _| !PER_USER_VARIABLES.contains(&name.as_str()));
    let (home, shell) = (user.home.to_string_lossy(), user.shell.to_string_lossy());
    for (name, value) in
        [("HOME", &*home), ("LOGNAME", &*user.name), ("SHELL", &*shell), ("USER", &*user.name)]
    {
        environment.insert(name.to_owned(), value.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use synod_spec::{Health, Kind, Protocol, Resources, Restart, RestartWhen, RouteTarget, Stop};

    use super::*;

    fn service(name: &str, protocols: &[(&str, Protocol)]) -> Service {
        let ports = protocols.iter().map(|(name, protocol)| Port {
            name: (*name).into(),
            number: None,
            protocol: *protocol,
            publish: Vec::new(),
        });
        Service {
            name: name.into(),
            kind: Kind::Service,
            run: Vec::new(),
            dir: "/srv".into(),
            data: None,
            build: None,
            instances: 1,
            ports: ports.collect(),
            needs: Vec::new(),
            env: BTreeMap::new(),
            health: Health { ready: None, live: None, start: None },
            restart: Restart {
                backoff_min: Duration::ZERO,
                backoff_max: Duration::ZERO,
                reset: Duration::ZERO,
                ok_exit: Vec::new(),
                tries: None,
                when: RestartWhen::Always,
            },
            stop: Stop { signal: "TERM".into(), grace: Duration::ZERO },
            update_order: None,
            update_parallel: None,
            rollout: None,
            autoscale: None,
            schedule: None,
            singleton: false,
            container: None,
            artifact: None,
            resources: Resources::default(),
            close_stdin: false,
            merge_otel_env: false,
            external: None,
            consul: None,
            place: synod_spec::Placement::default(),
            env_files: Vec::new(),
            user: None,
            watch: Vec::new(),
            files: BTreeMap::new(),
            reload: synod_spec::Reload::Roll,
            resilience: synod_spec::Resilience::default(),
        }
    }

    fn app() -> App {
        let services = [
            service("web", &[("http", Protocol::Http), ("admin", Protocol::Http)]),
            service("order-db", &[("sql", Protocol::Tcp)]),
            service("seed", &[]),
        ];
        let to = RouteTarget { service: "web".into(), port: "http".into(), weight: 1 };
        let route = |name: &str, path: &str| Route {
            name: name.into(),
            host: "shop.localhost".into(),
            path: path.into(),
            to: vec![to.clone()],
            ..Route::default()
        };
        let routes = [route("home", "/"), route("api", "/v1")];
        App {
            name: "shop".into(),
            path: "/app.toml".into(),
            services: services.map(|service| (service.name.clone(), service)).into(),
            routes: routes.map(|route| (route.name.clone(), route)).into(),
            subscriptions: BTreeMap::new(),
            sagas: BTreeMap::new(),
            schedules: BTreeMap::new(),
            retention: synod_spec::Retention::default(),
            configs: BTreeMap::new(),
            secrets: BTreeMap::new(),
            mesh: None,
        }
    }

    fn address_book() -> AddressBook {
        let address = |port| StableAddress::from(SocketAddr::from(([127, 0, 0, 1], port)));
        BTreeMap::from([
            (AddressKey::service("shop", "web", "http"), address(1)),
            (AddressKey::service("shop", "web", "admin"), address(2)),
            (AddressKey::service("shop", "order-db", "sql"), address(3)),
            (AddressKey::route("shop", "home"), address(4)),
            (AddressKey::route("shop", "api"), address(5)),
            (AddressKey::service("other", "web", "http"), address(6)),
        ])
    }

    fn environment(
        env: &[(&str, TemplateSegment)],
        addresses: &AddressBook,
    ) -> Result<BTreeMap<String, String>, UnboundAddress> {
        environment_as(None, &[], env, addresses)
    }

    fn environment_as(
        user: Option<&SystemUser>,
        extra_inherited: &[&str],
        env: &[(&str, TemplateSegment)],
        addresses: &AddressBook,
    ) -> Result<BTreeMap<String, String>, UnboundAddress> {
        let app = app();
        let mut service = app.services["web"].clone();
        for (key, segment) in env {
            let segments = vec![segment.clone()];
            service.env.insert((*key).into(), Template { segments });
        }
        let slots = vec![TemplateSegment::Literal("/data/".into()), TemplateSegment::InstanceSlot];
        service.data = Some(Template { segments: slots });
        let ports = BTreeMap::from([("http".into(), 8001), ("admin".into(), 8002)]);
        let inherited = ["HOME=/h", "PORT=x", "XDG_RUNTIME_DIR=/run/user/0"];
        let inherited = inherited.into_iter().chain(extra_inherited.iter().copied());
        let pair = |entry: &str| {
            let (name, value) = entry.split_once('=').unwrap();
            (name.to_owned(), value.to_owned())
        };
        let inherited = inherited.map(pair).collect();
        let api_variables = [("SYNOD_URL", "http://127.0.0.1:9"), ("SYNOD_TOKEN", "t")];
        let api_variables =
            api_variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let builder = EnvironmentBuilder {
            app: &app,
            service: &service,
            instance: "web-1-9",
            slot: 1,
            directory: 0,
            ports: &ports,
            addresses,
            user,
            inherited: &inherited,
            api_variables: &api_variables,
        };
        builder.environment()
    }

    #[test]
    fn injects_identity_and_service_addresses() {
        let variables = environment(&[], &address_book()).unwrap();
        let variables: Vec<_> =
            variables.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(
            variables.join(" "),
            "HOME=/h ORDER_DB_HOST=127.0.0.1 ORDER_DB_PORT=3 ORDER_DB_URL=tcp://127.0.0.1:3 \
             OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:9 OTEL_EXPORTER_OTLP_HEADERS=authorization=Bearer%20t \
             OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf OTEL_LOGS_EXPORTER=otlp OTEL_METRICS_EXPORTER=otlp \
             OTEL_NODE_RESOURCE_DETECTORS=env,host,os,process \
             OTEL_RESOURCE_ATTRIBUTES=service.namespace=shop,service.instance.id=web-1-9 \
             OTEL_SERVICE_NAME=web OTEL_TRACES_EXPORTER=otlp \
             PORT=8001 PORT_ADMIN=8002 PORT_HTTP=8001 PWD=/srv PYTHONUNBUFFERED=1 SYNOD_APP=shop \
             SYNOD_DATA=/data/1 SYNOD_INSTANCE=web-1-9 SYNOD_SERVICE=web SYNOD_SLOT=1 \
             SYNOD_TOKEN=t SYNOD_URL=http://127.0.0.1:9 WEB_HOST=127.0.0.1 WEB_PORT=1 WEB_URL=http://127.0.0.1:1 XDG_RUNTIME_DIR=/run/user/0"
        );
    }

    #[test]
    fn user_variables_override_defaults() {
        let off = environment_as(None, &["PYTHONUNBUFFERED="], &[], &address_book()).unwrap();
        assert_eq!(off["PYTHONUNBUFFERED"], "");
        let theirs = environment_as(None, &["SYNOD_URL=theirs"], &[], &address_book()).unwrap();
        assert_eq!(theirs["SYNOD_URL"], "theirs");
        let from_manifest = [("OTEL_SDK_DISABLED", TemplateSegment::Literal("true".into()))];
        for variables in [
            environment_as(None, &["OTEL_SERVICE_NAME=theirs"], &[], &address_book()).unwrap(),
            environment_as(None, &[], &from_manifest, &address_book()).unwrap(),
        ] {
            assert_eq!(
                variables.keys().filter(|name| name.starts_with("OTEL_")).count(),
                1,
                "{variables:?}"
            );
        }
        let home = ("HOME", TemplateSegment::Literal("/other".into()));
        let postgres = SystemUser {
            name: "postgres".into(),
            credentials: synod_sys::user::UserCredentials { user: 5, group: 6, groups: vec![6] },
            home: "/var/lib/postgresql".into(),
            shell: "/bin/bash".into(),
        };
        let variables =
            environment_as(Some(&postgres), &["USER=root"], &[], &address_book()).unwrap();
        let names = ["HOME", "LOGNAME", "SHELL", "USER"].map(|name| variables[name].as_str());
        assert_eq!(names, ["/var/lib/postgresql", "postgres", "/bin/bash", "postgres"]);
        assert!(!variables.contains_key("XDG_RUNTIME_DIR"));
        let variables = environment_as(Some(&postgres), &[], &[home], &address_book()).unwrap();
        assert_eq!(variables["HOME"], "/other");
    }

    #[test]
    fn resolves_references() {
        let route = |route: &str, part| TemplateSegment::Route { route: route.into(), part };
        let admin =
            |part| TemplateSegment::Service { service: "web".into(), port: "admin".into(), part };
        for (segment, expected) in [
            (route("home", EndpointPart::Url), "http://127.0.0.1:4"),
            (route("api", EndpointPart::Url), "http://127.0.0.1:5/v1"),
            (route("api", EndpointPart::Host), "127.0.0.1"),
            (admin(EndpointPart::Url), "http://127.0.0.1:2"),
            (admin(EndpointPart::Port), "2"),
            (TemplateSegment::InstancePort { port: "admin".into() }, "8002"),
            (TemplateSegment::InstanceId, "web-1-9"),
            (TemplateSegment::InstanceSlot, "1"),
            (TemplateSegment::AppName, "shop"),
        ] {
            // The manifest overrides the injected value.
            let variables = environment(&[("PORT", segment.clone())], &address_book()).unwrap();
            assert_eq!(variables["PORT"], expected, "{segment:?}");
        }
    }

    #[test]
    fn only_referenced_addresses_are_required() {
        let variables = environment(&[], &AddressBook::new()).unwrap();
        assert!(!variables.contains_key("WEB_URL") && variables["PORT"] == "8001");
        let home = TemplateSegment::Route { route: "home".into(), part: EndpointPart::Url };
        let missing = environment(&[("HOME_URL", home)], &AddressBook::new()).unwrap_err();
        assert_eq!(missing.to_string(), "waiting for the gateway to bind route home");
    }
}
