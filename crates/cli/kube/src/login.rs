//! `synod kube login`, which is also the last step of `install`.

use anyhow::Result;
use clap::Args;
use serde_json::json;
use synod_cli_session::{CliSession, contexts};
use synod_kube::{KubeClient, KubeLocation};
use synod_kube_install::create_admin_token;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_term::OutputFormat;

use crate::target::TargetArgs;

#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// The name of the context to save [default: that of --context, or kube]
    #[arg(long, value_name = "CONTEXT")]
    name: Option<String>,
}

impl LoginArgs {
    /// Returns the context's name. Fails if it is invalid, or belongs to another location.
    pub(crate) fn context<'a>(
        &'a self,
        target: &'a TargetArgs,
        location: &KubeLocation,
    ) -> Result<&'a str> {
        let name = self.name.as_deref().or(target.selected.as_deref()).unwrap_or("kube");
        match contexts::load(name) {
            Ok(saved) if KubeLocation::from_servers(&saved.servers).as_ref() != Some(location) => {
                let message = format!(
                    "the context {name} belongs to {}, not {location}; select it with `--context \
                     {name}`, or choose another --name",
                    saved.servers.join(",")
                );
                Err(Failure::new(FailureKind::Conflict, message).into())
            }
            Err(error) if kind_of(&error) != FailureKind::NotFound => Err(error),
            _ => Ok(name),
        }
    }
}

pub(crate) async fn run(session: &CliSession, target: &TargetArgs, args: &LoginArgs) -> Result<()> {
    let (kube, location) = target.connect().await?;
    log_in(session, &kube, &location, args.context(target, &location)?, target.output).await
}

/// Keeps the context's token if it still is an admin's.
pub(crate) async fn log_in(
    session: &CliSession,
    kube: &KubeClient,
    location: &KubeLocation,
    context: &str,
    output: OutputFormat,
) -> Result<()> {
    let user = if let Some(user) = saved_admin(session, context).await {
        user
    } else {
        let user = new_user_name()?;
        let mut token = create_admin_token(kube, &user).await?;
        token.servers = vec![location.to_string()];
        contexts::save(context, &token)?;
        user
    };
    if output == OutputFormat::Json {
        let report = json!({"context": context, "namespace": location.namespace, "name": user});
        session.terminal.print(&format!("{report:#}"))?;
    } else {
        session.terminal.info(&format!(
            "logged in as {user} (admin); deploy with `synod up --context {context}`"
        ));
    }
    Ok(())
}

async fn saved_admin(session: &CliSession, context: &str) -> Option<String> {
    let client = session.data_dir.for_cluster(contexts::load(context).ok()?).ok()?.client();
    let login = client.show_login().await.ok()?;
    (login.role == "admin").then_some(login.name)
}

/// The suffix lets a user log in from several machines.
fn new_user_name() -> Result<String> {
    let user = std::env::var("USER").unwrap_or_default();
    let user: String = user.chars().filter(char::is_ascii_alphanumeric).take(32).collect();
    Ok(format!("{}-{}", if user.is_empty() { "admin" } else { &user }, synod_sys::random::hex(3)?))
}
