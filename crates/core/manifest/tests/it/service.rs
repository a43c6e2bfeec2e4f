//! Properties that are derived from a parsed service.

use std::path::Path;

use synod_manifest::{ManifestOptions, parse};

/// Checks the commands of `run`. In `expect`, background commands end with `&`.
fn check(run: &str, expect: &[&str]) {
    let text = format!("app = \"a\"\n[service.s]\nrun = {run}\n");
    let app = parse(&text, Path::new("/app.toml"), &ManifestOptions::default()).unwrap();
    let found = app.services["s"].commands();
    let rendered = found.iter().map(|command| {
        format!("{}{}", command.words.join(" "), if command.is_background { " &" } else { "" })
    });
    assert_eq!(rendered.collect::<Vec<_>>(), expect, "{run}");
}

#[test]
fn strips_wrappers() {
    check("'web --port 1'", &["web --port 1"]);
    check("'sudo -u postgres -E nice -n 5 postgres -D x'", &["postgres -D x"]);
    check("'env -u X LANG=C /bin/web'", &["/bin/web"]);
    check("'gosu postgres postgres'", &["postgres"]);
    check("'runuser -u postgres -- postgres'", &["postgres"]);
    check("'setpriv --reuid=redis --clear-groups redis-server'", &["redis-server"]);
    check("'timeout -k 5 60 web'", &["web"]);
    check("\"su postgres -c 'postgres -D x'\"", &["postgres -D x"]);
    check("'nohup'", &[]);
}

#[test]
fn splits_scripts_into_commands() {
    check("['sh', '-c', 'cd x && exec web $PORT']", &["cd x", "web $PORT"]);
    check(r#"['bash', '-ec', "a; b | c\nd # e; f"]"#, &["a", "b", "c", "d"]);
    check("['sh', '-c', 'A=1 B=2 web']", &["web"]);
    check("['sh', '-c', 'a $(b; c) `d` \"e f\"']", &["a $(b; c) d e f"]);
    check("['sh', '-c', 'a >x 2>&1 & b &']", &["a x 2 1 &", "b &"]);
    check("['sh', '-c', 'a &>x || b']", &["a x", "b"]);
    check("['sh', '-c', 'if test -e x; then a; else b; fi']", &["test -e x", "a", "b"]);
    check(r#"['sh', '-c', "cat <<E\npostgres\nE"]"#, &["cat"]);
    check("['sh', '-c', \"exec sh -c 'web --x'\"]", &["web --x"]);
    check("'sh start.sh'", &["sh start.sh"]);
    check("['sh', '-c']", &[]);
}

#[test]
fn infers_url_scheme() {
    let check = |name: &str, run: &str, port: &str, expected: &str| {
        let text = format!("app = 'a'\n[service.{name}]\nrun = {run}\nports.{port}\n");
        let app = parse(&text, Path::new("/app.toml"), &ManifestOptions::default()).unwrap();
        let service = &app.services[name];
        assert_eq!(service.url_scheme(&service.ports[0]), expected, "{text}");
    };
    let tcp = "main.proto = 'tcp'";
    check("cache", "'redis-server --port 1'", tcp, "redis");
    check("db", "'/usr/lib/postgresql/15/bin/postgres -D x'", tcp, "postgresql");
    check("db", "['sh', '-c', 'test -e x || initdb; exec postgres -D x']", tcp, "postgresql");
    check("db", "'docker run --rm mysql:8'", tcp, "mysql");
    check("queue", "'rabbitmq-server'", tcp, "amqp");
    check("queue", "'rabbitmq-server'", "mqtt.proto = 'tcp'", "mqtt");
    check("db", "'./start'", "mongodb.proto = 'tcp'", "mongodb");
    check("nats", "'./start'", tcp, "nats");
    check("db", "'podman run --rm docker.io/library/postgres'", tcp, "postgresql");
    // Unknown programs, or programs whose clients take no URL.
    check("db", "'./start redis-server'", tcp, "tcp");
    check("cache", "'memcached -p 1'", tcp, "tcp");
    check("api", "['sh', '-c', 'wait-for redis:6379; exec ./api']", tcp, "tcp");
    check("cache", "'redis-server'", "main = 'auto'", "http");
    check("search", "'./search'", "redis.proto = 'grpc'", "http");
}

#[test]
fn only_stateless_servers_start_first_by_default() {
    let check = |lines: &str, stops_first| {
        let text = format!("app = \"a\"\n[service.s]\nrun = \"x\"\n{lines}");
        let app = parse(&text, Path::new("/app.toml"), &ManifestOptions::default()).unwrap();
        assert_eq!(app.services["s"].stops_first(), stops_first, "{lines}");
    };
    check("ports.a = 'auto'", false);
    check("ports = { a = 'auto', b = { proto = 'grpc' } }", false);
    check("", true);
    check("ports.a = 80", true);
    check("ports.a.proto = 'tcp'", true);
    check("ports = { a = 'auto', b = 80 }", true);
    check("ports = { a = 'auto', b = { proto = 'tcp' } }", true);
    check("ports.a = 'auto'\ndata = 'd'", true);
    check("kind = 'task'", true);
    check("update.order = 'start-first'", false);
    check("ports.a.proto = 'tcp'\nupdate.order = 'start-first'", false);
    check("ports.a = 'auto'\nupdate.order = 'stop-first'", true);
    check("ports.a = 'auto'\nupdate = {}", false);
}
