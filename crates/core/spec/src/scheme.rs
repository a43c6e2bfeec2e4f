//! What the URL of a `tcp` port begins with.
//!
//! Clients are particular: redis-py takes `redis://` and no other, SQLAlchemy takes `postgresql://` and refuses
//! `postgres://`. So each scheme here is one that the usual clients of all languages take. Where there is none,
//! as for Memcached and Kafka, whose clients take host and port, the URL begins with `tcp://`.

use synod_shell::SimpleCommand;

use crate::{Port, Protocol, Service};

/// A scheme, the programs that speak it, and how people call such a port, service or image.
type Row = (&'static str, &'static [&'static str], &'static [&'static str]);

const SCHEMES: [Row; 11] = [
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
        let by_name = || called(&self.name).map(|(scheme, ..)| *scheme);
        self.scheme_of(port).or_else(by_name).unwrap_or("tcp")
    }

    /// The scheme of what is spoken on a port, as far as its name and the program of `run` tell.
    pub fn scheme_of(&self, port: &Port) -> Option<&'static str> {
        let speaks = |command: &SimpleCommand| {
            let program = command.program();
            let row = SCHEMES.iter().find(|(_, programs, _)| programs.contains(&program));
            row.or_else(|| called(image(command)?))
        };
        // A broker may have a port for each of several protocols, so its name says most.
        let row = called(&port.name).or_else(|| self.commands().iter().find_map(speaks));
        row.map(|(scheme, ..)| *scheme)
    }
}

/// The row of those that people call so.
fn called(name: &str) -> Option<&'static Row> {
    SCHEMES.iter().find(|(_, _, names)| names.contains(&name))
}

/// The first word after `docker run` that names an image that is known, without its version.
fn image(command: &SimpleCommand) -> Option<&str> {
    let runs_image = ["docker", "podman"].contains(&command.program());
    let names = command.words.iter().filter(|_| runs_image).filter_map(|word| {
        let name = word.rsplit('/').next()?;
        name.split(':').next()
    });
    names.into_iter().find(|name| SCHEMES.iter().any(|(_, _, names)| names.contains(name)))
}
