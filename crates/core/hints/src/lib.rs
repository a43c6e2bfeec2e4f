//! Lints for valid manifests that are probably not what the user intended.

mod background;
mod opentelemetry;
mod protocol;
mod root;
mod saga_cycle;
mod unexpanded;

use std::path::Path;

use background::background_hint;
pub use opentelemetry::opentelemetry_hints;
use protocol::protocol_hint;
use root::root_hint;
use saga_cycle::saga_cycle_hint;
use synod_shell::SimpleCommand;
use synod_spec::{App, Kind, Service, is_install_only};
use unexpanded::unexpanded_hints;

/// Servers that need exclusive access to their data files.
const STATEFUL_PROGRAMS: [&str; 19] = [
    "clickhouse-server",
    "cockroach",
    "couchdb",
    "elasticsearch",
    "etcd",
    "influxd",
    "keydb-server",
    "mariadbd",
    "minio",
    "mongod",
    "mysqld",
    "mysqld_safe",
    "neo4j",
    "postgres",
    "prometheus",
    "rabbitmq-server",
    "redis-server",
    "valkey-server",
    "victoria-metrics",
];

/// Returns hints for an app, one sentence each.
///
/// `is_root` is whether services without a `user` run as root. `read_file` reads a program's
/// configuration file, if it exists.
#[must_use]
pub fn hints(app: &App, is_root: bool, read_file: &dyn Fn(&Path) -> Option<String>) -> Vec<String> {
    let mut hints = Vec::new();
    for service in app.services.values().filter(|service| service.external.is_none()) {
        if service.image().is_some() {
            // The image's entry point, user and files decide what `run` means.
            hints.extend(protocol_hint(service));
            continue;
        }
        let commands = service.commands();
        hints.extend(missing_data_hint(service, &commands));
        hints.extend(redis_dir_hint(service, &commands));
        hints.extend(install_task_hint(service, &commands));
        hints.extend(unexpanded_hints(app, service));
        hints.extend(background_hint(service, &commands, read_file));
        hints.extend(postgres_signal_hint(service, &commands));
        hints.extend(protocol_hint(service));
        hints.extend(is_root.then(|| root_hint(service, &commands)).flatten());
    }
    hints.extend(app.sagas.values().filter_map(|saga| saga_cycle_hint(app, saga)));
    hints
}

fn missing_data_hint(service: &Service, commands: &[SimpleCommand]) -> Option<String> {
    let (name, program) = (&service.name, stateful_program(commands)?);
    let has_storage = service.data.is_some() || service.owns_volume();
    (service.kind == Kind::Service && !has_storage).then(|| {
        format!(
            "service {name} runs {program}, which keeps files: set `data = \"DIR\"`, so that two \
             instances never use them at once"
        )
    })
}

/// Warns about a task that only installs packages, because it does not rerun if the packages are
/// deleted.
fn install_task_hint(service: &Service, commands: &[SimpleCommand]) -> Option<String> {
    (service.kind == Kind::Task && is_install_only(commands)).then(|| {
        format!(
            "task {} only installs packages, and does not run again if they are deleted: move \
             the command to `build` of the services that need them",
            service.name
        )
    })
}

/// Warns if Redis writes to its working directory instead of the service's data directory.
fn redis_dir_hint(service: &Service, commands: &[SimpleCommand]) -> Option<String> {
    const REDIS: [&str; 3] = ["keydb-server", "redis-server", "valkey-server"];
    let data = service.data_dir(0)?;
    let sets_dir = |command: &SimpleCommand| {
        let has_file = command.words.get(1).is_some_and(|word| !word.starts_with('-'));
        has_file || command.option_value("--dir").is_some()
    };
    let command = commands.iter().find(|command| REDIS.contains(&command.program()))?;
    let may_run_in_data_dir =
        data == service.dir || commands.iter().any(|command| command.program() == "cd");
    (!may_run_in_data_dir && !sets_dir(command) && !disables_persistence(command)).then(|| {
        let (name, program) = (&service.name, command.program());
        let data = data.strip_prefix(&service.dir).unwrap_or(&data).display();
        format!(
            "service {name} runs {program}, which keeps its files in `dir` and not in `data`, unless it is given \
             `--dir {data}`"
        )
    })
}

/// Warns if PostgreSQL is stopped with SIGTERM, which makes it wait for clients to disconnect.
fn postgres_signal_hint(service: &Service, commands: &[SimpleCommand]) -> Option<String> {
    let applies = service.kind == Kind::Service
        && service.stop.signal == "TERM"
        && stateful_program(commands) == Some("postgres");
    applies.then(|| {
        format!(
            "service {} runs postgres, which after TERM waits for its clients to disconnect, and \
             is killed if they don't: set `stop.signal = \"INT\"` for a fast, clean shutdown",
            service.name
        )
    })
}

/// Returns the first program in `commands` that has data files.
fn stateful_program(commands: &[SimpleCommand]) -> Option<&'static str> {
    let stateful = |command: &SimpleCommand| {
        let stateful =
            STATEFUL_PROGRAMS.into_iter().find(|stateful| *stateful == command.program())?;
        (!disables_persistence(command)).then_some(stateful)
    };
    commands.iter().find_map(stateful)
}

/// Returns whether the command has the Redis options that disable persistence.
fn disables_persistence(command: &SimpleCommand) -> bool {
    command.option_value("--save") == Some("")
        && command.option_value("--appendonly") != Some("yes")
}

#[cfg(test)]
mod tests {
    use synod_manifest::{ManifestOptions, parse};

    use super::*;

    /// Returns the hints for a service with these lines and no configuration files.
    pub(crate) fn hints_for(lines: &str) -> Vec<String> {
        hints_with_files(lines, &|_| None)
    }

    pub(crate) fn hints_with_files(
        lines: &str,
        read_file: &dyn Fn(&Path) -> Option<String>,
    ) -> Vec<String> {
        let text = format!("app = \"a\"\n[service.s]\n{lines}\n");
        let app = parse(&text, Path::new("/srv/app.toml"), &ManifestOptions::default()).unwrap();
        hints(&app, false, read_file)
    }

    #[test]
    fn detects_stateful_programs() {
        let check = |lines: &str, program: Option<&str>| {
            let mut hints = hints_for(lines);
            hints.retain(|hint| hint.contains("keeps files"));
            assert_eq!(hints.len(), usize::from(program.is_some()), "{lines}: {hints:?}");
            assert!(hints.iter().all(|hint| hint.contains(program.unwrap())), "{hints:?}");
        };
        check("run = '/usr/lib/postgresql/13/bin/postgres -D x'", Some("postgres"));
        check("run = ['sh', '-c', 'cd x && exec redis-server --port $PORT']", Some("redis-server"));
        check("run = 'runuser -u postgres -- postgres -D x'", Some("postgres"));
        check("run = \"redis-server --save ''\"", None);
        check("run = \"sh -c 'redis-server --save \\\"\\\"'\"", None);
        check("run = \"redis-server --appendonly yes --save ''\"", Some("redis-server"));
        check("run = 'psql postgres'", None);
        check("run = ['sh', '-c', 'until psql -U postgres postgres; do sleep 1; done; web']", None);
        check("run = 'etcd'\ndata = 'x'", None);
        check("run = 'etcd'\nkind = 'task'", None);
    }

    #[test]
    fn images_get_only_the_protocol_hint() {
        for run in ["postgres", "nginx", "app $HOME"] {
            assert_eq!(hints_for(&format!("image = 'x'\nrun = '{run}'")), [""; 0]);
        }
        let hints = hints_for("image = 'docker.io/library/postgres:17'\nports.sql = 5432");
        assert!(hints[0].contains("postgresql://"), "{hints:?}");
    }

    #[test]
    fn warns_about_install_only_task() {
        for (lines, count) in [
            ("kind = 'task'\nrun = 'npm install'", 1),
            ("kind = 'task'\nrun = ['sh', '-c', 'cd web && npm ci']", 1),
            ("kind = 'task'\nrun = ['sh', '-c', 'npm ci && node migrate.js']", 0),
            ("run = 'node server.js'\nbuild = 'npm install'", 0),
        ] {
            assert_eq!(hints_for(lines).len(), count, "{lines}");
        }
    }

    #[test]
    fn warns_about_redis_without_dir() {
        let check = |run: &str, expected: Option<&str>| {
            let hints = hints_for(&format!("data = 'files'\nrun = {run}"));
            assert_eq!(hints.len(), usize::from(expected.is_some()), "{run}: {hints:?}");
            assert!(hints.iter().all(|hint| hint.contains(expected.unwrap())), "{hints:?}");
        };
        check("'redis-server --port 1'", Some("`--dir files`"));
        check("'redis-server --dir files'", None);
        check("'redis-server redis.conf'", None);
        check("\"redis-server --save ''\"", None);
        check("['sh', '-c', 'cd $SYNOD_DATA && exec redis-server']", None);
        check("'postgres -D x'\nstop.signal = 'INT'", None);
    }

    #[test]
    fn suggests_sigint_for_postgres() {
        let check = |lines: &str, count: usize| {
            assert_eq!(hints_for(&format!("data = 'x'\n{lines}")).len(), count, "{lines}");
        };
        check("run = 'postgres -D x'", 1);
        check("run = 'postgres -D x'\nstop.signal = 'INT'", 0);
        check("run = 'redis-server --dir x'", 0);
    }
}
