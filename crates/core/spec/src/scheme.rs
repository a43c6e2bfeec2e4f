//! What the URL of a `tcp` port begins with.
//!
//! Clients are particular: redis-py takes `redis://` and no other, SQLAlchemy takes `postgresql://` and refuses
//! `postgres://`. So each scheme here is one that the usual clients of all languages take. Where there is none,
//! as for Memcached and Kafka, whose clients take host and port, the URL begins with `tcp://`.

use synod_shell::SimpleCommand;

use crate::{Port, Protocol, Service};

/// A scheme, the programs that speak it, and how people call such a port, service or image.
type SchemeRow = (&'static str, &'static [&'static str], &'static [&'static str]);

const SCHEMES: [SchemeRow; 11] = [
    ("amqp", &["lavinmq", "rabbitmq-server"], &["amqp", "rabbitmq"]),
    ("bolt", &["neo4j"], &["bolt", "neo4j"]),
    ("clickhouse", &["clickhouse-server"], &["clickhouse"]),
    ("ldap", &["slapd"], &["ldap", "openldap"]),
    ("mongodb", &["mongod", "mongos"], &["mongo", "mongodb"]),
    ("mqtt", &["emqx", "mosquitto"], &["eclipse-mosquitto", "mqtt"]),
    ("mysql", &["mariadbd", "mysqld", "mysqld_safe"], &["mariadb", "mysql"]),
    ("nats", &["nats-server"], &["nats"]),
    ("postgresql", &["cockroach", "pgbouncer", "postgres"], &["postgis", "postgres", "postgresql"]),
    (
        "redis",
        &["dragonfly", "keydb-server", "redis-server", "valkey-server"],
        &["redis", "valkey"],
    ),
    ("smtp", &[], &["smtp"]),
];

impl Service {
    /// What the URL of one of its ports begins with, before `://`.
    #[must_use]
    pub fn url_scheme(&self, port: &Port) -> &'static str {
        if port.protocol != Protocol::Tcp {
            return "http";
        }
        let by_name = || find_by_name(&self.name).map(|(scheme, ..)| *scheme);
        self.infer_scheme(port).or_else(by_name).unwrap_or("tcp")
    }

    /// The scheme of what is spoken on a port, as far as its name and the program of `run` tell.
    pub fn infer_scheme(&self, port: &Port) -> Option<&'static str> {
        let by_command = |command: &SimpleCommand| {
            let program = command.program();
            let row = SCHEMES.iter().find(|(_, programs, _)| programs.contains(&program));
            row.or_else(|| find_by_name(known_image(command)?))
        };
        // A broker may have a port for each of several protocols, so its name says most.
        let row = find_by_name(&port.name).or_else(|| self.commands().iter().find_map(by_command));
        row.map(|(scheme, ..)| *scheme)
    }
}

/// The row of those that people call so.
fn find_by_name(name: &str) -> Option<&'static SchemeRow> {
    SCHEMES.iter().find(|(_, _, names)| names.contains(&name))
}

/// The first word after `docker run` that names an image that is known, without its version.
fn known_image(command: &SimpleCommand) -> Option<&str> {
    let runs_image = ["docker", "podman"].contains(&command.program());
    let names = command.words.iter().filter(|_| runs_image).filter_map(|word| {
        let name = word.rsplit('/').next()?;
        name.split(':').next()
    });
    names.into_iter().find(|name| SCHEMES.iter().any(|(_, _, names)| names.contains(name)))
}
