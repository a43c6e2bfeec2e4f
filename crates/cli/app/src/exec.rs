//! `synod exec` and `synod env`: expose a service's environment to the user's commands.

mod remote;

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use clap::Args;
use synod_agent::offline::{self, RunningInstance};
use synod_agent::{
    ValuesRemovedError, instance_command, instance_variables, last_instance_command,
    last_instance_variables,
};
use synod_cli_session::manifest_file::LocalManifest;
use synod_cli_session::resolve::{self, QualifiedService};
use synod_cli_session::{CliSession, block_on};
use synod_daemon::launch::{self, SHORT_DAEMON_TIMEOUT};
use synod_operation::{Failure, FailureKind};
use synod_shell::quote;
use synod_term::{Exit, OutputFormat};
use synod_view::describe_spawn_error;

/// Run a command with a service's environment, directory and user.
///
/// Use it for a database client or a one-off script, as in
/// `synod exec db -- sh -c 'redis-cli -p $PORT'`. The exit code is the command's, or 127 if the
/// program is not found and 126 if it cannot be run.
#[derive(Debug, Args)]
pub struct ExecArgs {
    /// The service, as SERVICE or APP/SERVICE
    #[arg(value_name = "SERVICE")]
    service: String,

    /// The command and its arguments; no shell runs it, so write sh -c '...' to expand the
    /// service's variables
    #[arg(trailing_var_arg = true, required = true, value_name = "CMD")]
    command: Vec<String>,

    /// In a cluster, use the service's instance on this node [default: the newest ready instance]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,

    /// Accept Docker's -i, -t and -T, which have no effect: a terminal is used if there is one
    #[arg(short = 'i', short_aliases = ['t', 'T'], action = clap::ArgAction::Count, hide = true)]
    _docker_flags: u8,
}

/// Print a service's environment as shell exports.
///
/// To load the variables into your shell, run `eval "$(synod env SERVICE)"`.
#[derive(Debug, Args)]
pub struct EnvArgs {
    /// The service, as SERVICE or APP/SERVICE
    #[arg(value_name = "SERVICE")]
    service: String,

    /// In a cluster, use the service's instance on this node [default: the newest ready instance]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,

    /// The output format
    #[arg(long, value_enum, default_value_t)]
    output: OutputFormat,
}

pub fn run(session: &CliSession, args: &ExecArgs) -> Result<Exit> {
    let program = &args.command[0];
    // A connection to Kubernetes lasts only as long as its runtime.
    let remote_exit = block_on(async {
        match remote::locate(session, &args.service, args.node.as_deref()).await? {
            Some(it) => remote::run(session, it, program, &args.command[1..]).await.map(Some),
            None => Ok(None),
        }
    })?;
    if let Some(exit) = remote_exit {
        return Ok(exit);
    }
    let mut command = service_command(session, &args.service, program)?;
    command.args(&args.command[1..]);
    // Use this terminal's settings. The instance's are missing or stale.
    for name in ["COLORTERM", "TERM"] {
        if let Some(value) = std::env::var_os(name) {
            command.env(name, value);
        }
    }
    // The command replaces this process, and takes over the terminal, signals and exit code.
    let (exit, message) = describe_spawn_error(program, &command.exec());
    session.terminal.fatal(&message);
    Ok(Exit::Command(exit))
}

pub fn run_env(session: &CliSession, args: &EnvArgs) -> Result<Exit> {
    let remote_variables = block_on(async {
        let instance = remote::locate(session, &args.service, args.node.as_deref()).await?;
        let Some(it) = instance else { return Ok(None) };
        session.data_dir.client().instance_variables(&it.node, &it.target).await.map(Some)
    })?;
    let variables = match remote_variables {
        Some(variables) => variables,
        None => {
            load_from_instance(session, &args.service, instance_variables, last_instance_variables)?
        }
    };
    if args.output == OutputFormat::Json {
        session.terminal.print(&serde_json::to_string_pretty(&variables)?)?;
        return Ok(Exit::Success);
    }
    let lines = variables.iter().filter(|(name, _)| is_shell_name(name));
    let lines = lines.map(|(name, value)| format!("export {name}={}", quote(value)));
    session.terminal.print(&lines.collect::<Vec<_>>().join("\n"))?;
    Ok(Exit::Success)
}

/// Builds a command with the environment of the service's current or last instance.
fn service_command(session: &CliSession, arg: &str, program: &str) -> Result<Command> {
    load_from_instance(
        session,
        arg,
        |dir, app, instance| instance_command(dir, app, instance, program),
        |dir, app, service| last_instance_command(dir, app, service, program),
    )
}

/// Calls `current` with the id of the service's instance, or else `last` with the service's name.
fn load_from_instance<T>(
    session: &CliSession,
    arg: &str,
    current: impl Fn(&Path, &str, &str) -> io::Result<T>,
    last: impl Fn(&Path, &str, &str) -> io::Result<T>,
) -> Result<T> {
    let mut found = None;
    block_on(async {
        found = Some(find_instance(session, arg).await?);
        Ok(Exit::Success)
    })?;
    let (QualifiedService { app, service }, instance) = found.expect("lookup succeeded");
    let dir = session.data_dir.path();
    let load = |instance: Option<&str>| match instance {
        Some(instance) => current(dir, &app, instance),
        None => last(dir, &app, &service),
    };
    let load_or_restore = |instance: Option<&str>| match load(instance) {
        Err(error) if ValuesRemovedError::is_cause_of(&error) => {
            let restored = block_on(restore_values(session, &app, &service, instance));
            restored.map_err(io::Error::other).and_then(|()| load(instance))
        }
        result => result,
    };
    let loaded = match load_or_restore(instance.as_deref()) {
        // The records may have just been archived. If not, the first error says more.
        Err(first) if instance.is_some() => load_or_restore(None)
            .map_err(|last| if last.kind() == ErrorKind::NotFound { first } else { last }),
        result => result,
    };
    loaded.map_err(|error| {
        let reason = match error.kind() {
            ErrorKind::NotFound => {
                "it has not started yet; `synod ps` shows what it waits for".to_owned()
            }
            _ => error.to_string(),
        };
        Failure::new(FailureKind::NotFound, format!("{app}/{service} has no environment: {reason}"))
            .into()
    })
}

/// Asks the daemon for the files and secrets that were removed when an instance ended.
async fn restore_values(
    session: &CliSession,
    app: &str,
    service: &str,
    instance: Option<&str>,
) -> Result<()> {
    let client = session.data_dir.client();
    anyhow::ensure!(
        client.is_up().await,
        "only a daemon can provide its files and secrets again; run `synod daemon start`"
    );
    client.app(app).restore_values(service, instance).await
}

/// Resolves the service and picks its newest instance, preferring ready ones.
async fn find_instance(
    session: &CliSession,
    arg: &str,
) -> Result<(QualifiedService, Option<String>)> {
    let client = session.data_dir.client();
    let CliSession { data_dir, terminal } = session;
    // The environment is on disk. Starting a daemon would also start services, as an unwanted side
    // effect.
    if data_dir.belongs_to_worker()
        || !matches!(
            launch::is_running(&client, data_dir, terminal, SHORT_DAEMON_TIMEOUT).await,
            Ok(true)
        )
    {
        return find_instance_offline(
            &offline::running(data_dir.path())?,
            arg,
            LocalManifest::find(),
        );
    }
    let apps = client.list_apps().await?;
    let target = resolve::existing_service(&apps, arg)?;
    let app = client.app(&target.app).show().await?;
    let services = app.services.iter().filter(|service| service.name == target.service);
    if services.clone().any(|service| service.external.is_some()) {
        let message = format!(
            "{}/{} is external, so Synod runs no instance of it",
            target.app, target.service
        );
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    let reports = services.flat_map(|service| &service.instances);
    let started = reports.filter_map(|report| {
        let status = report.status.as_ref().filter(|status| status.started_ms.is_some())?;
        Some((status.ready, status.started_ms, &report.instance.id))
    });
    let instance = started.max().map(|(_, _, id)| id.clone());
    Ok((target, instance))
}

/// Like [`find_instance`], if the daemon is absent or unresponsive. `APP/SERVICE` resolves even
/// without a running instance.
fn find_instance_offline(
    running: &[RunningInstance],
    arg: &str,
    manifest: Option<LocalManifest>,
) -> Result<(QualifiedService, Option<String>)> {
    let (app, service) = match arg.split_once('/') {
        Some((app, service)) => (Some(app.to_owned()), service),
        None => (manifest.and_then(|manifest| manifest.app), arg),
    };
    let is_selected = |instance: &&RunningInstance| {
        instance.service == service && app.as_ref().is_none_or(|app| *app == instance.app)
    };
    let selected: Vec<&RunningInstance> = running.iter().filter(is_selected).collect();
    let apps: BTreeSet<&str> = selected.iter().map(|instance| instance.app.as_str()).collect();
    if apps.len() > 1 {
        let names: Vec<String> = apps.iter().map(|app| format!("{app}/{service}")).collect();
        let message = format!("several apps have {service}; name one of: {}", names.join(", "));
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    let newest = selected.iter().max_by_key(|instance| instance.started_ms);
    let Some(app) = newest.map(|instance| instance.app.clone()).or(app) else {
        let message = format!(
            "neither a daemon nor an instance of {service} is running; write APP/{service}, or \
             start the services with `synod daemon start`"
        );
        return Err(Failure::new(FailureKind::NotFound, message).into());
    };
    Ok((
        QualifiedService { app, service: service.to_owned() },
        newest.map(|instance| instance.id.clone()),
    ))
}

/// Returns whether `name` is a valid shell variable name.
fn is_shell_name(name: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_';
    name.starts_with(is_letter) && name.chars().all(|c| is_letter(c) || c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_values_round_trip() {
        for value in ["", "a b", "it's $HOME `x` \"y\" \\", "two\nlines"] {
            let script = format!("export X={}; printf %s \"$X\"", quote(value));
            let output = Command::new("sh").args(["-c", &script]).output().expect("sh runs");
            assert_eq!(String::from_utf8_lossy(&output.stdout), value);
        }
        assert!(is_shell_name("_A1") && !is_shell_name("1A") && !is_shell_name("BASH_FUNC_x%%"));
    }
}
