//! Finds manifest values that point outside the app, such as a real payment provider or an existing
//! database.

use std::collections::{BTreeMap, BTreeSet};

use synod_spec::{App, Service, Template, TemplateSegment};

/// An address outside the app, and the value that names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExternalAddress {
    /// The variable, or `SERVICE.run` for an argument.
    pub name: String,
    /// The address, without user and password.
    pub address: String,
}

/// Placeholder for a value that Synod fills in, which points inside the app. Manifest text never
/// contains NUL.
const INTERNAL_MARKER: char = '\0';

/// Schemes whose URLs name a file or nothing that can be reached.
const LOCAL_SCHEMES: [&str; 5] = ["data", "file", "sqlite", "sqlite3", "urn"];

/// Schemes, or parts of one such as `redis+socket`, whose URLs name a Unix socket.
const SOCKET_SCHEMES: [&str; 3] = ["ipc", "socket", "unix"];

/// Schemes whose clients connect to this machine's server if the URL has no host.
const SERVER_SCHEMES: [&str; 9] =
    ["amqp", "mariadb", "mongodb", "mysql", "mysql2", "postgres", "postgresql", "redis", "rediss"];

/// The lowest port that makes a word like `redis:6379` an address. `postgres:16` is more likely an
/// image tag.
const BARE_HOST_PORT_MIN: u16 = 1000;

/// Connection string keys that name a host, in addition to those that end in one of
/// `HOST_SUFFIXES`.
const HOST_KEYS: [&str; 3] = ["datasource", "server", "servername"];
const HOST_SUFFIXES: [&str; 3] = ["host", "hostaddr", "hostname"];
/// With a loopback value, these keys set a listen address.
const LISTEN_KEYS: [&str; 3] = ["--host", "--hostname", "HOST"];
/// Suffixes that make a `Data Source` setting a file rather than a host, as in
/// `Data Source=shop.db`.
const FILE_SUFFIXES: [&str; 4] = [".db", ".sqlite", ".sqlite3", ":memory:"];
/// Variables with these suffixes may hold hosts, but also paths or email addresses.
const MAYBE_HOST_SUFFIXES: [&str; 5] = ["_ADDR", "_ADDRESS", "_BROKERS", "_ENDPOINT", "_SERVERS"];

/// Returns every external address in the services' environments and arguments. `files` holds each
/// service's `env_file` variables.
#[must_use]
pub fn external_addresses(
    app: &App,
    files: &BTreeMap<String, BTreeMap<String, String>>,
) -> Vec<ExternalAddress> {
    let app_ports: BTreeSet<u16> =
        app.services.values().flat_map(Service::fixed_host_ports).collect();
    let mut found = BTreeSet::new();
    for service in app.services.values() {
        let mut scan = |name: &str, text: &str| {
            let addresses = addresses(name, text).into_iter().filter(|address| {
                !(is_internal(address, &app_ports)
                    || service.has_private_network() && is_in_private_network(address, app))
            });
            found.extend(
                addresses.map(|address| ExternalAddress { name: name.to_owned(), address }),
            );
        };
        for (name, value) in files.get(&service.name).into_iter().flatten() {
            if !service.env.contains_key(name) {
                scan(name, value);
            }
        }
        service.env.iter().for_each(|(name, value)| scan(name, &expand(value)));
        let run = format!("{}.run", service.name);
        let words: Vec<String> = service.run.iter().map(expand).collect();
        words.iter().for_each(|word| scan(&run, word));
        // Treat `--db-host db` like `--db-host=db`, including inside a shell command line.
        let words: Vec<&str> = words.iter().flat_map(|word| word.split_whitespace()).collect();
        for (option, value) in words.iter().zip(words.iter().skip(1)) {
            if option.starts_with("--") && !option.contains('=') && !value.starts_with('-') {
                scan(&run, &format!("{option}={value}"));
            }
        }
    }
    found.into_iter().collect()
}

/// Expands `template` as if the caller's environment were empty.
fn expand(template: &Template) -> String {
    let text = |segment: &TemplateSegment| match segment {
        TemplateSegment::Literal(text) => text.clone(),
        TemplateSegment::Env { default, .. } => default.clone().unwrap_or_default(),
        _ => INTERNAL_MARKER.to_string(),
    };
    template.segments.iter().map(text).collect()
}

/// Returns whether the app itself listens on `address`.
fn is_internal(address: &str, app_ports: &BTreeSet<u16>) -> bool {
    let address = address.split_once("://").map_or(address, |(_, address)| address);
    if address.contains(INTERNAL_MARKER) {
        return true;
    }
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    [host, address].iter().any(|host| ["0.0.0.0", "[::]", "::"].contains(host))
        || is_loopback(host) && port.parse().is_ok_and(|port| app_ports.contains(&port))
}

/// Returns whether a container reaches itself or a service of `app` at `address`.
fn is_in_private_network(address: &str, app: &App) -> bool {
    let address = address.split_once("://").map_or(address, |(_, address)| address);
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let with_slot = host.split_once('.').filter(|(slot, _)| slot.parse::<u32>().is_ok());
    let name = with_slot.map_or(host, |(_, name)| name);
    let containers = app.services.values().filter_map(|service| service.container.as_ref());
    let aliases =
        containers.flat_map(|container| container.aliases.iter().chain(&container.hostname));
    is_loopback(host) || app.services.keys().chain(aliases).any(|known| known == name)
}

fn is_loopback(host: &str) -> bool {
    ["localhost", "[::1]", "::1"].contains(&host) || host.starts_with("127.")
}

/// Extracts the addresses in a value: URLs, `host:port` pairs, hosts in connection strings, and the
/// value of a variable such as `DB_HOST`.
fn addresses(name: &str, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for word in text.split(|c: char| c.is_whitespace() || "\"'<>()".contains(c)) {
        match word.split_once("://") {
            Some((before, after)) => found.extend(url_addresses(before, after)),
            None => {
                found.extend(word.split([',', '=', ';']).filter_map(socket_path));
                let words = word.split([',', '=', ';']).map(|word| word.split(['/', '?']).next());
                found.extend(
                    words.flatten().filter(|word| is_host_and_port(word)).map(str::to_owned),
                );
            }
        }
    }
    found.extend(connection_string_hosts(text));
    if found.is_empty() && MAYBE_HOST_SUFFIXES.iter().any(|end| name.ends_with(end)) {
        let is_remote = |host: &&str| is_hostname(host) && host.contains('.') && !is_loopback(host);
        found.extend(text.split(',').map(str::trim).filter(is_remote).map(str::to_owned));
    }
    if found.is_empty()
        && is_host_variable(name)
        && !text.is_empty()
        && !text.contains(char::is_whitespace)
    {
        found.push(text.to_owned());
    }
    found
}

/// Returns the hosts of a connection string, such as `host=db port=5432` or
/// `Server=tcp:db,1433;Database=shop`.
fn connection_string_hosts(text: &str) -> Vec<String> {
    let settings = settings(text);
    let port = settings.iter().find(|(key, _)| key.eq_ignore_ascii_case("port"));
    let mut found = Vec::new();
    for (key, value) in settings.iter().filter(|(key, value)| is_host_setting(key, value)) {
        let is_port =
            |part: &&str| part.parse::<u16>().is_ok() || part.starts_with(INTERNAL_MARKER);
        let parts = value.trim_start_matches("tcp:").split(',').filter(|part| !part.is_empty());
        let (ports, hosts): (Vec<&str>, Vec<&str>) = parts.partition(is_port);
        let port = ports.first().copied().or(port.map(|(_, port)| *port)).filter(is_port);
        for host in hosts {
            let host = host.rsplit_once('@').map_or(host, |(_, host)| host);
            let is_listen_address = LISTEN_KEYS.contains(&key.as_str()) && is_loopback(host);
            // Drop a port that Synod fills in unless the host is loopback. Its marker would make a
            // remote host count as internal.
            let port = port.filter(|port| is_loopback(host) || !port.contains(INTERNAL_MARKER));
            match port {
                _ if is_listen_address => {}
                Some(port) if !host.contains(':') => found.push(format!("{host}:{port}")),
                _ => found.push(host.to_owned()),
            }
        }
    }
    found
}

/// Returns each `key=value` and JSON `"key": "value"` pair. Normalizes `Data Source` to
/// `datasource`.
fn settings(text: &str) -> Vec<(String, &str)> {
    let is_key_char = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let ends_value = |c: char| c.is_whitespace() || ";&)}\"'".contains(c);
    let mut settings = Vec::new();
    for (offset, separator) in text.match_indices('=').chain(text.match_indices("\":")) {
        let before = text[..offset].trim_end();
        let key = before.rsplit(|c| !is_key_char(c)).next().unwrap_or_default();
        let is_source = before.to_ascii_lowercase().ends_with("data source");
        let after = text[offset + separator.len()..].trim_start().trim_start_matches(['"', '\'']);
        let value = after.split(ends_value).next().unwrap_or_default().trim_end_matches(',');
        settings.push((if is_source { "datasource" } else { key }.to_owned(), value));
    }
    settings
}

fn is_host_setting(key: &str, value: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let is_file = key == "datasource"
        && (value.contains('/') || FILE_SUFFIXES.iter().any(|end| value.ends_with(end)));
    let is_key =
        HOST_KEYS.contains(&key.as_str()) || HOST_SUFFIXES.iter().any(|end| key.ends_with(end));
    // Skip URLs, which `url_addresses` handles, and `$DB_HOST`, which is checked under its own
    // name. A value with `=` comes from an empty host, as in `host= password=secret`, and must not
    // be printed.
    is_key && !is_file && !value.contains("://") && !value.contains(['=', '$'])
}

/// Returns the addresses in a URL, given the text before and after its `://`.
fn url_addresses(before: &str, after: &str) -> Vec<String> {
    let is_scheme_char = |c: char| c.is_ascii_alphanumeric() || "+.-".contains(c);
    let scheme = before.rsplit(|c| !is_scheme_char(c)).next().unwrap_or_default();
    let authority = after.split(['/', '?', '#']).next().unwrap_or_default();
    let hosts = authority.rsplit_once('@').map_or(authority, |(_, hosts)| hosts);
    let has_scheme_in = |schemes: &[&str]| scheme.split('+').any(|part| schemes.contains(&part));
    let (path, query) =
        after[authority.len()..].split_once('?').unwrap_or((&after[authority.len()..], ""));
    if has_scheme_in(&SOCKET_SCHEMES) {
        let address = format!("{scheme}://{hosts}{path}");
        return Vec::from_iter((!address.contains("SYNOD_DATA")).then_some(address));
    }
    // A host in the query is handled as a connection string setting.
    if hosts.is_empty() && has_scheme_in(&SERVER_SCHEMES) && !query.contains("host=") {
        return vec![format!("{scheme}://{path}")];
    }
    if LOCAL_SCHEMES.contains(&scheme) || hosts.is_empty() {
        return Vec::new();
    }
    // Database URLs may list several hosts.
    hosts.split(',').map(|host| format!("{scheme}://{host}")).collect()
}

/// Returns `word` if it names a Unix socket, such as `unix:/run/db` or `/run/db.sock`.
fn socket_path(word: &str) -> Option<String> {
    let is_socket = word.starts_with("unix:/") || word.starts_with('/') && word.ends_with(".sock");
    is_socket.then(|| word.to_owned())
}

fn is_host_and_port(word: &str) -> bool {
    let word = word.rsplit_once('@').map_or(word, |(_, word)| word);
    let Some((host, port)) = word.rsplit_once(':') else { return false };
    let Ok(port) = port.parse::<u16>() else { return false };
    let has_letter = host.contains(|c: char| c.is_ascii_alphabetic());
    let is_ip = word.parse::<std::net::SocketAddr>().is_ok();
    is_ip || is_hostname(host) && has_letter && (host.contains('.') || port >= BARE_HOST_PORT_MIN)
}

fn is_hostname(host: &str) -> bool {
    let is_label_char = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    host.split('.').all(|label| !label.is_empty() && label.chars().all(is_label_char))
}

/// Returns whether the variable holds a host to connect to. Plain `HOST` is a listen address.
fn is_host_variable(name: &str) -> bool {
    // The keys of a configuration have any case.
    let name = if name.starts_with("config.") { &name.to_ascii_uppercase() } else { name };
    name != "HOST"
        && ["HOST", "HOSTADDR", "HOSTNAME", "_SERVER"].iter().any(|end| name.ends_with(end))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use synod_manifest::ManifestOptions;

    use super::*;

    #[track_caller]
    fn check(value: &str, addresses: &[&str]) {
        check_named("VALUE", value, addresses);
    }

    #[track_caller]
    fn check_named(name: &str, value: &str, addresses: &[&str]) {
        let manifest = format!(
            "app = \"a\"\n[service.s]\nrun = \"s\"\nports = {{ http = 4000 }}\nenv = {{ {name} = '{value}' }}\n\
             [service.t]\nrun = \"t\"\nports = {{ http = \"auto\" }}\n"
        );
        let app =
            synod_manifest::parse(&manifest, Path::new("/a/app.toml"), &ManifestOptions::default());
        let found = external_addresses(&app.expect("valid manifest"), &BTreeMap::new());
        let found: Vec<_> = found.iter().map(|found| found.address.as_str()).collect();
        assert_eq!(found, addresses, "{value}");
    }

    #[test]
    fn finds_external_addresses() {
        check("https://user:secret@bank.example.com/v1?x=1", &["https://bank.example.com"]);
        check("postgres://localhost:5432/shop", &["postgres://localhost:5432"]);
        check("mongodb://a:1,b:2/x", &["mongodb://a:1", "mongodb://b:2"]);
        check("kafka-1.internal:9092,redis:6379", &["kafka-1.internal:9092", "redis:6379"]);
        check("${env.BANK:-http://bank}", &["http://bank"]);
        check_named("DB_HOST", "db", &["db"]);
        check_named("PGHOST", "/run/postgresql", &["/run/postgresql"]);
    }

    #[test]
    fn finds_unix_sockets_and_default_servers() {
        check("postgresql:///shop", &["postgresql:///shop"]);
        check("mysql+pymysql://u:secret@/shop?password=secret", &["mysql+pymysql:///shop"]);
        check("unix://:secret@/run/db.sock?db=1", &["unix:///run/db.sock"]);
        check("redis+socket:///run/redis", &["redis+socket:///run/redis"]);
        check("--bind=unix:/run/web", &["unix:/run/web"]);
        check("u:secret@unix(/run/db.sock)/shop", &["/run/db.sock"]);
        check("unix://$SYNOD_DATA/db.sock", &[]);
        check("sqlite+aiosqlite:///shop.db", &[]);
        check("postgresql:///shop?host=${service.t.host}", &[]);
    }

    #[test]
    fn finds_connection_string_hosts() {
        check("host=db.test port=5432 dbname=shop password=secret", &["db.test:5432"]);
        check("dbname=shop hostaddr = 192.0.2.1", &["192.0.2.1"]);
        check("host=a,b", &["a", "b"]);
        check("host=localhost dbname=shop", &["localhost"]);
        check("host=db.test port=${service.t.port}", &["db.test"]);
        check("Server=db.test;Database=shop", &["db.test"]);
        check("Data Source=tcp:db.test,1433;User Id=a", &["db.test:1433"]);
        check("mysql:host=db;dbname=shop", &["db"]);
        check("postgres:///shop?host=/run/postgresql&user=a", &["/run/postgresql"]);
        check("(ADDRESS=(PROTOCOL=TCP)(HOST=db.test)(PORT=1521))", &["db.test:1521"]);
        check(r#"{"host": "db.test", "port": 5432, "user": "a"}"#, &["db.test:5432"]);
        check("[2001:db8::1]:5432", &["[2001:db8::1]:5432"]);
        check_named("PGHOSTADDR", "192.0.2.1", &["192.0.2.1"]);
        check_named("KAFKA_BROKERS", "a.test, b.test", &["a.test", "b.test"]);
    }

    #[test]
    fn finds_option_hosts_except_listen_addresses() {
        let manifest = "app = \"a\"\n[service.s]\n\
            run = \"s --host 127.0.0.1 --hostname=localhost --db-host db --smtp-host=mail.test\"";
        let app =
            synod_manifest::parse(manifest, Path::new("/a/app.toml"), &ManifestOptions::default());
        let found = external_addresses(&app.expect("valid manifest"), &BTreeMap::new());
        let found: Vec<_> = found.iter().map(|found| found.address.as_str()).collect();
        assert_eq!(found, ["db", "mail.test"]);
    }

    #[test]
    fn ignores_internal_and_non_addresses() {
        for value in [
            "${service.t.url}/x",
            "http://localhost:${service.t.port}",
            "http://127.0.0.1:4000",
            "0.0.0.0:80",
            "sqlite:///var/x.db",
            "postgres:16",
            "12:30",
            "info",
            "app:app",
            "a@example.com",
            "host=${service.t.host} port=${service.t.port}",
            "host=localhost port=${service.t.port}",
            "Server=127.0.0.1,4000;Database=shop",
            "Data Source=shop.db",
            "host= password=secret",
            "--host=::",
        ] {
            check(value, &[]);
        }
        check_named("HOST", "localhost", &[]);
        check_named("MAIL_ADDRESS", "a@example.com", &[]);
        check_named("LISTEN_ADDR", "127.0.0.1", &[]);
        check_named("DB_HOST", "${service.t.host}", &[]);
    }
}
