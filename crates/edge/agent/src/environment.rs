//! What an instance is told: its environment and arguments, with every reference filled in.

use std::collections::BTreeMap;
use std::fmt::Write;

use synod_registry::{AddressKey, StableAddress};
use synod_spec::{App, EndpointPart, Port, Service, Template, TemplateSegment};
use synod_sys::user::SystemUser;

use crate::opentelemetry;

/// The stable addresses that the gateway has bound.
pub(crate) type AddressBook = BTreeMap<AddressKey, StableAddress>;

/// What is set unless somebody says otherwise.
const DEFAULTS: [(&str, &str); 1] = [
    // Python keeps back what it prints to anything but a terminal, up to 8 KiB and for hours.
    ("PYTHONUNBUFFERED", "1"),
];

/// Where one user's programs keep their files, and speak to each other.
const OF_ONE_USER: [&str; 7] = [
    "DBUS_SESSION_BUS_ADDRESS",
    "MAIL",
    "XDG_CACHE_HOME",
    "XDG_CONFIG_HOME",
    "XDG_DATA_HOME",
    "XDG_RUNTIME_DIR",
    "XDG_STATE_HOME",
];

/// Where an app's services are reached, as every instance is told: `<NAME>_URL`, `<NAME>_HOST` and
/// `<NAME>_PORT` of the first port of each service. A service whose address is not bound yet is left
/// out.
#[must_use]
pub fn service_environment(
    app: &App,
    addresses: &BTreeMap<AddressKey, StableAddress>,
) -> BTreeMap<String, String> {
    let mut told = BTreeMap::new();
    for service in app.services.values() {
        let Some(port) = service.ports.first() else { continue };
        let key = AddressKey::service(&app.name, &service.name, &port.name);
        let Some(address) = addresses.get(&key) else { continue };
        let name = variable_name(&service.name);
        told.insert(format!("{name}_URL"), url(address, service, port));
        told.insert(format!("{name}_HOST"), address.host.to_string());
        told.insert(format!("{name}_PORT"), address.port.to_string());
    }
    told
}

/// Where each port of an app's services is reached, whichever instances there are: by service and port. What is not
/// bound yet is left out.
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

/// Who the instance is and what it may refer to.
pub(crate) struct Surroundings<'a> {
    pub(crate) app: &'a App,
    pub(crate) service: &'a Service,
    pub(crate) instance: &'a str,
    pub(crate) slot: u32,
    /// The number of its directory, if it owns one.
    pub(crate) directory: u32,
    pub(crate) ports: &'a BTreeMap<String, u16>,
    pub(crate) addresses: &'a AddressBook,
    /// As whom the instance runs, if the manifest says so.
    pub(crate) user: Option<&'a SystemUser>,
    /// What is there before Synod and the manifest add to it.
    pub(crate) inherited: &'a BTreeMap<String, String>,
    /// Where it asks Synod, and as whom, unless the manifest has given these names another meaning.
    pub(crate) pass: &'a BTreeMap<String, String>,
}

/// An address that is referred to and not there yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Missing(pub(crate) AddressKey);

impl std::fmt::Display for Missing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.0 {
            AddressKey::Route { route, .. } => {
                write!(f, "waits for the gateway to bind route {route}")
            }
            AddressKey::Service { service, port, .. } => {
                write!(f, "waits for the gateway to bind service {service}, port {port}")
            }
        }
    }
}

impl Surroundings<'_> {
    /// The program and its arguments.
    pub(crate) fn command(&self) -> Result<Vec<String>, Missing> {
        self.service.run.iter().map(|template| self.fill(template)).collect()
    }

    /// The whole environment: what is inherited, then what every instance is told, then what the
    /// manifest says; the later wins.
    pub(crate) fn environment(&self) -> Result<BTreeMap<String, String>, Missing> {
        let mut environment = self.inherited.clone();
        if let Some(user) = self.user {
            become_user(&mut environment, user);
        }
        for (name, value) in DEFAULTS {
            environment.entry(name.to_owned()).or_insert_with(|| value.to_owned());
        }
        environment.extend(self.injected());
        for (name, value) in self.pass {
            environment.entry(name.clone()).or_insert_with(|| value.clone());
        }
        for (key, template) in &self.service.env {
            environment.insert(key.clone(), self.fill(template)?);
        }
        let who = [&*self.app.name, &*self.service.name, self.instance];
        opentelemetry::tell(&mut environment, self.pass, who);
        Ok(environment)
    }

    /// The addresses of the app's services that are told to every instance and not there yet.
    pub(crate) fn unbound(&self) -> Option<Missing> {
        let keys = self.app.services.values().filter_map(|service| self.default_key(service));
        keys.into_iter().find(|key| !self.addresses.contains_key(key)).map(Missing)
    }

    fn injected(&self) -> BTreeMap<String, String> {
        let mut told = BTreeMap::from([
            ("SYNOD_APP".to_owned(), self.app.name.clone()),
            ("SYNOD_SERVICE".to_owned(), self.service.name.clone()),
            ("SYNOD_INSTANCE".to_owned(), self.instance.to_owned()),
            ("SYNOD_SLOT".to_owned(), self.slot.to_string()),
        ]);
        let data = self.service.numbered_data_dir(self.slot, self.directory);
        // A shell that calls a program says so, too, and some believe it rather than the system.
        let directories = [("PWD", Some(self.service.dir.clone())), ("SYNOD_DATA", data)];
        for (name, directory) in directories {
            let text =
                directory.and_then(|directory| directory.into_os_string().into_string().ok());
            told.extend(text.map(|directory| (name.to_owned(), directory)));
        }
        told.extend(service_environment(self.app, self.addresses));
        for (index, port) in self.service.ports.iter().enumerate() {
            let Some(number) = self.ports.get(&port.name) else { continue };
            if index == 0 {
                told.insert("PORT".to_owned(), number.to_string());
            }
            told.insert(format!("PORT_{}", variable_name(&port.name)), number.to_string());
        }
        told
    }

    fn default_key(&self, service: &Service) -> Option<AddressKey> {
        let port = service.ports.first()?;
        Some(AddressKey::service(&self.app.name, &service.name, &port.name))
    }

    fn fill(&self, template: &Template) -> Result<String, Missing> {
        let mut text = String::new();
        for segment in &template.segments {
            match segment {
                TemplateSegment::AppName => text.push_str(&self.app.name),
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

    fn route(&self, route: &str, part: EndpointPart) -> Result<String, Missing> {
        let address = self.address(AddressKey::route(&self.app.name, route))?;
        Ok(match part {
            EndpointPart::Host => address.host.to_string(),
            EndpointPart::Port => address.port.to_string(),
            EndpointPart::Url => {
                let path = self.app.routes.get(route).map_or("", |route| &route.path);
                format!("http://{address}{}", path.trim_end_matches('/'))
            }
        })
    }

    fn service(&self, service: &str, port: &str, part: EndpointPart) -> Result<String, Missing> {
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

    fn address(&self, key: AddressKey) -> Result<StableAddress, Missing> {
        self.addresses.get(&key).copied().ok_or(Missing(key))
    }
}

fn url(address: &StableAddress, service: &Service, port: &Port) -> String {
    format!("{}://{address}", service.url_scheme(port))
}

/// What a login as this user would set, and nothing that points to somebody else's files.
fn become_user(environment: &mut BTreeMap<String, String>, user: &SystemUser) {
    environment.retain(|name, _| !OF_ONE_USER.contains(&name.as_str()));
    let (home, shell) = (user.home.to_string_lossy(), user.shell.to_string_lossy());
    for (name, value) in
        [("HOME", &*home), ("LOGNAME", &*user.name), ("SHELL", &*shell), ("USER", &*user.name)]
    {
        environment.insert(name.to_owned(), value.to_owned());
    }
}

/// The name of a service or port as part of a variable's.
#[must_use]
pub fn variable_name(name: &str) -> String {
    name.to_ascii_uppercase().replace('-', "_")
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use synod_spec::{Health, Kind, Protocol, Restart, Route, RouteTarget, Stop};

    use super::*;

    fn service(name: &str, protocols: &[(&str, Protocol)]) -> Service {
        let ports = protocols.iter().map(|(name, protocol)| Port {
            name: (*name).into(),
            number: None,
            protocol: *protocol,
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
            },
            stop: Stop { signal: "TERM".into(), grace: Duration::ZERO },
            update_order: None,
            close_stdin: false,
            env_files: Vec::new(),
            user: None,
            watch: Vec::new(),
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
            timeout: Duration::ZERO,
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
        }
    }

    fn book() -> AddressBook {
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
    ) -> Result<BTreeMap<String, String>, Missing> {
        environment_as(None, &[], env, addresses)
    }

    fn environment_as(
        user: Option<&SystemUser>,
        more: &[&str],
        env: &[(&str, TemplateSegment)],
        addresses: &AddressBook,
    ) -> Result<BTreeMap<String, String>, Missing> {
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
        let inherited = inherited.into_iter().chain(more.iter().copied());
        let pair = |entry: &str| {
            let (name, value) = entry.split_once('=').unwrap();
            (name.to_owned(), value.to_owned())
        };
        let inherited = inherited.map(pair).collect();
        let pass = [("SYNOD_URL", "http://127.0.0.1:9"), ("SYNOD_TOKEN", "t")];
        let pass = pass.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let surroundings = Surroundings {
            app: &app,
            service: &service,
            instance: "web-1-9",
            slot: 1,
            directory: 0,
            ports: &ports,
            addresses,
            user,
            inherited: &inherited,
            pass: &pass,
        };
        surroundings.environment()
    }

    #[test]
    fn every_instance_is_told_who_it_is_and_where_the_others_are() {
        let told = environment(&[], &book()).unwrap();
        let told: Vec<_> = told.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(
            told.join(" "),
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
    fn what_a_user_says_wins_over_what_synod_sets() {
        let off = environment_as(None, &["PYTHONUNBUFFERED="], &[], &book()).unwrap();
        assert_eq!(off["PYTHONUNBUFFERED"], "");
        let theirs = environment_as(None, &["SYNOD_URL=theirs"], &[], &book()).unwrap();
        assert_eq!(theirs["SYNOD_URL"], "theirs");
        let of_manifest = [("OTEL_SDK_DISABLED", TemplateSegment::Literal("true".into()))];
        for told in [
            environment_as(None, &["OTEL_SERVICE_NAME=theirs"], &[], &book()).unwrap(),
            environment_as(None, &[], &of_manifest, &book()).unwrap(),
        ] {
            assert_eq!(told.keys().filter(|name| name.starts_with("OTEL_")).count(), 1, "{told:?}");
        }
        let home = ("HOME", TemplateSegment::Literal("/other".into()));
        let postgres = SystemUser {
            name: "postgres".into(),
            credentials: synod_sys::user::UserCredentials { user: 5, group: 6, groups: vec![6] },
            home: "/var/lib/postgresql".into(),
            shell: "/bin/bash".into(),
        };
        let told = environment_as(Some(&postgres), &["USER=root"], &[], &book()).unwrap();
        let names = ["HOME", "LOGNAME", "SHELL", "USER"].map(|name| told[name].as_str());
        assert_eq!(names, ["/var/lib/postgresql", "postgres", "/bin/bash", "postgres"]);
        assert!(!told.contains_key("XDG_RUNTIME_DIR"));
        let told = environment_as(Some(&postgres), &[], &[home], &book()).unwrap();
        assert_eq!(told["HOME"], "/other");
    }

    #[test]
    fn references_are_filled_in() {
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
            // The manifest's own value wins over what is injected.
            let told = environment(&[("PORT", segment.clone())], &book()).unwrap();
            assert_eq!(told["PORT"], expected, "{segment:?}");
        }
    }

    #[test]
    fn only_what_is_referred_to_must_be_there() {
        let told = environment(&[], &AddressBook::new()).unwrap();
        assert!(!told.contains_key("WEB_URL") && told["PORT"] == "8001");
        let home = TemplateSegment::Route { route: "home".into(), part: EndpointPart::Url };
        let missing = environment(&[("HOME_URL", home)], &AddressBook::new()).unwrap_err();
        assert_eq!(missing.to_string(), "waits for the gateway to bind route home");
    }
}
