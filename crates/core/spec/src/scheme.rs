//! Chooses the URL scheme of a `tcp` port.
//!
//! Clients are strict: redis-py accepts only `redis://`, and SQLAlchemy accepts `postgresql://` but
//! not `postgres://`. Each scheme here works with the usual clients of all languages. Protocols
//! without one, such as Memcached and Kafka, whose clients take a host and a port, get `tcp://`.

use synod_shell::SimpleCommand;

use crate::{ImageSource, Port, Protocol, Service};

/// A scheme, the servers that use it, and common names of their ports, services and images.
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
    /// Returns the URL scheme of one of the service's ports.
    #[must_use]
    pub fn url_scheme(&self, port: &Port) -> &'static str {
        if port.protocol != Protocol::Tcp {
            return "http";
        }
        let by_name = || find_by_name(&self.name).map(|(scheme, ..)| *scheme);
        self.infer_scheme(port).or_else(by_name).unwrap_or("tcp")
    }

    /// Infers a port's scheme from its name, the program in `run`, or the image.
    pub fn infer_scheme(&self, port: &Port) -> Option<&'static str> {
        let by_command = |command: &SimpleCommand| {
            let program = command.program();
            let row = SCHEMES.iter().find(|(_, programs, _)| programs.contains(&program));
            row.or_else(|| find_by_name(known_image(command)?))
        };
        // A broker may have one port per protocol, so the port's name takes precedence.
        let row = find_by_name(&port.name).or_else(|| self.commands().iter().find_map(by_command));
        row.or_else(|| find_by_name(self.image_name()?)).map(|(scheme, ..)| *scheme)
    }

    /// Returns the last part of the image's repository, such as `postgres`.
    fn image_name(&self) -> Option<&str> {
        let ImageSource::Reference(reference) = &self.image()?.source else { return None };
        reference.rsplit('/').next()?.split([':', '@']).next()
    }
}

fn find_by_name(name: &str) -> Option<&'static SchemeRow> {
    SCHEMES.iter().find(|(_, _, names)| names.contains(&name))
}

/// Returns the first known image in a `docker` or `podman` command, without its tag.
fn known_image(command: &SimpleCommand) -> Option<&str> {
    let runs_image = ["docker", "podman"].contains(&command.program());
    let names = command.words.iter().filter(|_| runs_image).filter_map(|word| {
        let name = word.rsplit('/').next()?;
        name.split(':').next()
    });
    names.into_iter().find(|name| SCHEMES.iter().any(|(_, _, names)| names.contains(name)))
}
