//! `synod secret set`, `rotate` and `rm`.

use anyhow::Result;
use clap::Args;
use synod_api::{SecretChangeResponse, SecretNoteParams, SecretValueBody};
use synod_operation::{Failure, FailureKind, kind_of};
use synod_secrets::SecretValue;
use synod_term::Exit;

use super::SecretContext;
use super::input::ValueArgs;
use crate::rollout::{ChangedValue, WaitArgs, wait_for_rollout};
use crate::target::TargetApp;

#[derive(Debug, Args)]
pub(super) struct ChangeArgs {
    /// The secret
    name: String,

    /// The reason for the change, for the history
    #[arg(long, short, value_name = "TEXT")]
    message: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct SetArgs {
    #[command(flatten)]
    change: ChangeArgs,
    #[command(flatten)]
    value: ValueArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Debug, Args)]
pub(super) struct RotateArgs {
    #[command(flatten)]
    set: SetArgs,

    /// Finish the rotation, and drop the previous value
    #[arg(long, conflicts_with_all = ["file", "raw"])]
    finish: bool,
}

pub(super) async fn set(
    context: SecretContext<'_>,
    target: &TargetApp,
    args: &SetArgs,
) -> Result<Exit> {
    let SetArgs { change, value, wait } = args;
    value.reject_inline_value(&change.name)?;
    let body = change.body(context, Some(value.read(context.session)?));
    let before = target.api().list_secrets().await?.secrets;
    change.report(context, target, target.api().set_secret(&change.name, &body).await, "is set")?;
    // After a restore without the key, services may need other secrets and an apply to start.
    if before.iter().any(|secret| secret.info.name == change.name && !secret.info.readable) {
        context
            .session
            .terminal
            .info("next, set the other secrets whose key is missing, and run `synod up`");
        return Ok(Exit::Success);
    }
    let undo = change.command(target, "set") + " --file OLD-VALUE";
    wait_for_rollout(context.session, target, wait, ChangedValue::Secret(&change.name), &undo).await
}

pub(super) async fn rotate(
    context: SecretContext<'_>,
    target: &TargetApp,
    args: &RotateArgs,
) -> Result<Exit> {
    let SetArgs { change, value, wait } = &args.set;
    let (name, session) = (&change.name, context.session);
    value.reject_inline_value(name)?;
    if args.finish {
        let response = target.api().finish_secret_rotation(name, &change.note(context)).await;
        change.report(context, target, response, "has finished its rotation")?;
        return wait_for_rollout(session, target, wait, ChangedValue::Secret(name), "").await;
    }
    // Do not prompt for a value if the daemon will generate one, or refuse the rotation.
    let secrets = target.api().list_secrets().await?.secrets;
    let info = secrets.iter().map(|secret| &secret.info).find(|info| info.name == *name);
    let needs_value = info.is_some_and(|info| !info.generated && info.previous.is_none());
    let (value, outcome) = match needs_value || value.is_explicit() {
        true => (Some(value.read(session)?), "has a new value"),
        false => (None, "has a new generated value; standard input was not read"),
    };
    let response = target.api().rotate_secret(name, &change.body(context, value)).await;
    change.report(context, target, response, outcome)?;
    let undo = change.command(target, "set") + " --file OLD-VALUE";
    let exit = wait_for_rollout(session, target, wait, ChangedValue::Secret(name), &undo).await?;
    let finish = change.command(target, "rotate");
    session
        .terminal
        .info(&format!("when nothing needs the previous value, run `{finish} --finish`"));
    Ok(exit)
}

pub(super) async fn remove(
    context: SecretContext<'_>,
    target: &TargetApp,
    change: &ChangeArgs,
) -> Result<Exit> {
    let response = target.api().remove_secret(&change.name, &change.note(context)).await;
    change.report(context, target, response, "is removed")
}

impl ChangeArgs {
    fn note(&self, context: SecretContext<'_>) -> SecretNoteParams {
        SecretNoteParams { author: context.session.author(), message: self.message.clone() }
    }

    fn body(&self, context: SecretContext<'_>, value: Option<SecretValue>) -> SecretValueBody {
        let SecretNoteParams { author, message } = self.note(context);
        SecretValueBody { value, author, message }
    }

    fn command(&self, target: &TargetApp, verb: &str) -> String {
        format!("synod secret {verb} {} --app {}", self.name, target.app)
    }

    fn report(
        &self,
        context: SecretContext<'_>,
        target: &TargetApp,
        response: Result<SecretChangeResponse>,
        outcome: &str,
    ) -> Result<Exit> {
        let response = response.map_err(|error| note_unknown_outcome(error, &target.app))?;
        let outcome = if response.changed { outcome } else { "is unchanged" };
        let mut message = format!("secret {}/{} {outcome}", target.app, self.name);
        if let Some(version) = response.version {
            let release = response.release.map(|number| format!(", release {number}"));
            message += &format!(" (version {version}{})", release.unwrap_or_default());
            let routes = response.routes.iter().map(|route| format!("route {route}"));
            let users: Vec<_> = response.services.iter().cloned().chain(routes).collect();
            if !users.is_empty() {
                message += &format!("\nupdating {}", users.join(", "));
            } else if response.changed {
                message += "\nno running service is affected";
            }
        }
        context.report(&response, &message)
    }
}

fn note_unknown_outcome(error: anyhow::Error, app: &str) -> anyhow::Error {
    let kind @ (FailureKind::TimedOut | FailureKind::Unreachable) = kind_of(&error) else {
        return error;
    };
    let advice =
        format!("the change may have been stored; check with `synod secret ls --app {app}`");
    Failure::new(kind, format!("{error:#}\n{advice}")).into()
}
