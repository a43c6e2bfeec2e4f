//! Maps images of databases and brokers to locally installed servers.

use synod_compose::ComposeNode;

use super::mounts::{DATA_DIR, Mounts};
use super::{ComposeFile, postgres, program};
use crate::command::{RunCommand, shell_quote};
use crate::dockerfile::image_name;
use crate::draft::{DraftPort, DraftService, ManifestDraft};

pub(super) struct KnownServer {
    images: &'static [&'static str],
    program: &'static str,
    /// The default port inside the container.
    port: u16,
    /// The program's arguments, in shell syntax.
    arguments: &'static str,
    /// Builds the task that initializes a new data directory.
    prepare: Option<fn(&ComposeFile, &mut Mounts, &mut DraftService) -> DraftService>,
    ready_check: &'static str,
    /// The user to run as, if the server refuses to run as root.
    user: Option<&'static str>,
    /// Prefixes of the account variables that only the image's entrypoint script reads.
    account_prefixes: &'static [&'static str],
}

const DEFAULTS: KnownServer = KnownServer {
    images: &[],
    program: "",
    port: 0,
    arguments: "",
    prepare: None,
    ready_check: "",
    user: None,
    account_prefixes: &[],
};
const REDIS: KnownServer = KnownServer {
    images: &["redis", "redis-stack", "redis-stack-server", "redismod"],
    program: "redis-server",
    port: 6379,
    arguments: r#"--bind 127.0.0.1 --port $PORT --dir "$SYNOD_DATA""#,
    ready_check: "log:Ready to accept connections",
    account_prefixes: &["REDIS_ARGS", "REDIS_PASSWORD", "VALKEY_PASSWORD"],
    ..DEFAULTS
};
const MYSQL: KnownServer = KnownServer {
    images: &["mariadb", "mysql"],
    program: "mariadbd",
    port: 3306,
    arguments: r#"--no-defaults --datadir="$SYNOD_DATA" --socket=socket --bind-address=127.0.0.1 --port=$PORT"#,
    prepare: Some(prepare_mariadb),
    ready_check: "log:ready for connections",
    user: Some("mysql"),
    account_prefixes: &["MARIADB_", "MYSQL_"],
};
const SERVERS: [KnownServer; 7] = [
    MYSQL,
    REDIS,
    KnownServer { images: &["valkey"], program: "valkey-server", ..REDIS },
    KnownServer {
        images: &["pgvector", "postgis", "postgres", "postgresql", "timescaledb"],
        program: "postgres",
        port: 5432,
        arguments: r#"-D "$SYNOD_DATA" -p $PORT -k "" -c lc_messages=C"#,
        prepare: Some(postgres::prepare),
        ready_check: "log:ready to accept connections",
        user: Some("postgres"),
        account_prefixes: &["POSTGRESQL_"],
    },
    KnownServer {
        images: &["mongo", "mongodb"],
        program: "mongod",
        port: 27017,
        arguments: r#"--dbpath "$SYNOD_DATA" --bind_ip 127.0.0.1 --port $PORT --nounixsocket"#,
        account_prefixes: &["MONGO_INITDB_ROOT_"],
        ..DEFAULTS
    },
    KnownServer {
        images: &["memcached"],
        program: "memcached",
        port: 11211,
        arguments: "-l 127.0.0.1 -p $PORT",
        user: Some("nobody"),
        ..DEFAULTS
    },
    KnownServer {
        images: &["nats"],
        program: "nats-server",
        port: 4222,
        arguments: r#"--addr 127.0.0.1 --port $PORT --store_dir "$SYNOD_DATA""#,
        ..DEFAULTS
    },
];

impl KnownServer {
    pub(super) fn for_image(image: &str) -> Option<&'static Self> {
        SERVERS.iter().find(|server| server.images.contains(&image_name(image)))
    }

    /// Configures `service` to run this server, and adds its initialization task to the draft.
    /// Returns the container's port.
    pub(super) fn configure(
        &self,
        compose: &ComposeFile,
        node: &ComposeNode,
        mounts: &mut Mounts,
        service: &mut DraftService,
        draft: &mut ManifestDraft,
    ) -> u16 {
        let (project, name) = (compose.project, self.program);
        service.comment(format!("This machine's {name} replaces the image."));
        service.data =
            self.arguments.contains("SYNOD_DATA").then(|| format!("{DATA_DIR}/{}", service.name));
        service.instances = None;
        service.ports.push(DraftPort { protocol: "tcp", ..DraftPort::AUTO });
        service.ready = (!self.ready_check.is_empty()).then(|| self.ready_check.to_owned());
        if let Some(user) = self.user.filter(|_| project.is_root()) {
            service.user = Some(user.to_owned());
            service.comment("It refuses to run as root. Remove `user` where Synod is not root.");
        }
        // Take the options from the container's command, and rewrite their paths.
        let words = node.get("command").map(program::words);
        service.run = words
            .map(|words| words.into_iter().skip_while(|word| !word.starts_with('-')).collect())
            .and_then(RunCommand::from_words);
        mounts.mark_volumes_handled();
        mounts.replace_paths(service);
        let mut options = service.run.take().map(|run| run.texts().to_vec()).unwrap_or_default();
        let port = take_port(&mut options).unwrap_or(self.port);
        let script = format!(
            "exec {} {}",
            shell_quote(&service.require_program(project, name)),
            self.arguments
        );
        service.run = Some(self.command(script, options, service));
        self.report_image_features(compose, node, service);
        if let Some(prepare) = self.prepare {
            let task = init_task(prepare(compose, mounts, service), service, draft);
            service.needs.push(task.name.clone());
            draft.services.push(task);
        }
        port
    }

    /// Builds the command. Options are passed as separate arguments, so that the shell never splits
    /// substituted values.
    fn command(
        &self,
        script: String,
        options: Vec<String>,
        service: &mut DraftService,
    ) -> RunCommand {
        if options.is_empty() {
            return RunCommand::Shell(script);
        }
        if options[0] == "-c" && self.program != "postgres" {
            let problem = format!("its container runs a shell with `{}`", options.join(" "));
            service.add_issue(problem, "add the server's options to `run`");
            return RunCommand::Shell(script);
        }
        let shell = ["sh", "-c", &format!("{script} \"$@\""), "sh"].map(str::to_owned);
        RunCommand::Words(shell.into_iter().chain(options).collect())
    }

    fn report_image_features(
        &self,
        compose: &ComposeFile,
        node: &ComposeNode,
        service: &mut DraftService,
    ) {
        let is_account =
            |name: &&str| self.account_prefixes.iter().any(|start| name.starts_with(start));
        let environment = compose.environment(service);
        let names = environment.keys().map(String::as_str);
        let accounts = names.filter(is_account).collect::<Vec<_>>().join(", ");
        if !accounts.is_empty() {
            let problem = format!("only its image reads {accounts}");
            let name = &service.name;
            let remedy = format!(
                "set up the same by options in `run`, or once with a client (`synod exec {name} -- sh` has the \
                 port in $PORT). Until then any user of this machine can connect without a password"
            );
            service.add_issue(problem, remedy);
        }
        let image = node.get_text("image").unwrap_or_default();
        let plain = ["mariadb", "mongodb", "postgres", "postgresql", "redis"];
        let is_plain = plain.contains(&image_name(image))
            || self.images.len() == 1
            || image_name(image) == "mongo";
        if !is_plain && !image.is_empty() {
            let problem = format!("the image {image} is not a plain {}", self.program);
            service.add_issue(problem, "if the app needs what the image adds, install that too");
        }
    }
}

/// Removes and returns the port option, which would override the instance's port.
fn take_port(options: &mut Vec<String>) -> Option<u16> {
    let index = options.iter().position(|word| {
        ["--port", "-P", "-p"].contains(&&**word) || word.starts_with("--port=")
    })?;
    let option = options.remove(index);
    let value = match option.split_once('=') {
        Some((_, value)) => value.to_owned(),
        None => (index < options.len()).then(|| options.remove(index))?,
    };
    value.parse().ok()
}

fn prepare_mariadb(
    compose: &ComposeFile,
    _: &mut Mounts,
    server: &mut DraftService,
) -> DraftService {
    let install = shell_quote(&server.require_program(compose.project, "mariadb-install-db"));
    let script = format!(
        r#"test -e "$SYNOD_DATA/mysql" && exit
{install} --no-defaults --datadir="$SYNOD_DATA" --auth-root-authentication-method=normal --skip-test-db
"#
    );
    DraftService { run: Some(RunCommand::Shell(script)), ..DraftService::default() }
}

/// Completes the task that initializes the data directory of `server`.
fn init_task(task: DraftService, server: &DraftService, draft: &ManifestDraft) -> DraftService {
    DraftService {
        comments: vec![format!("Initializes the data directory of {} once.", server.name)],
        is_task: true,
        is_disabled: server.is_disabled,
        profiles: server.profiles.clone(),
        data: server.data.clone(),
        user: server.user.clone(),
        run: task.run,
        env: task.env,
        env_files: task.env_files,
        ..draft.new_service(&format!("{}-init", server.name), ".")
    }
}
