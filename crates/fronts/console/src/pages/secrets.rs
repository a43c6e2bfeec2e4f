//! The list of secrets, and the page of one with its history. Neither decrypts a value.

use askama::Template;
use synod_jobs::ValueKind;
use synod_secrets::{SecretError, SecretInfo, SecretVersion};

use super::values::ValueUses;
use crate::console::Console;
use crate::display::StatusLabel;
use crate::error::PageError;
use crate::frame::{PageFrame, PageResult, render};

#[derive(Template)]
#[template(path = "secrets.html")]
struct SecretsPage {
    frame: PageFrame,
    rows: Vec<(ValueUses, SecretInfo)>,
}

#[derive(Template)]
#[template(path = "secret.html")]
struct SecretPage<'a> {
    frame: &'a PageFrame,
    name: &'a str,
    /// `None` after a removal.
    current: Option<SecretInfo>,
    uses: ValueUses,
    /// Newest first.
    history: Vec<SecretVersion>,
}

pub(super) async fn list(console: Console, frame: PageFrame) -> PageResult {
    frame.require_control_keyspace(&console, "Secrets")?;
    let secrets = console.deps.deployer.secrets().list(&frame.app).await?;
    let uses = ValueUses::read(&console, &frame, ValueKind::Secret).await?;
    let rows =
        secrets.into_iter().map(|secret| (uses.of(&frame.app, &secret.name), secret)).collect();
    render(&SecretsPage { frame, rows })
}

pub(super) async fn show(console: Console, frame: PageFrame) -> PageResult {
    frame.require_control_keyspace(&console, "Secrets")?;
    let (store, name) = (console.deps.deployer.secrets(), frame.param_or_empty("name"));
    let history = match store.history(&frame.app, name).await {
        Err(SecretError::NotFound { .. }) => {
            return Err(PageError::not_found(format!("{} has no secret `{name}`.", frame.app)));
        }
        history => history?,
    };
    let current = store.list(&frame.app).await?.into_iter().find(|secret| secret.name == name);
    let uses = ValueUses::read(&console, &frame, ValueKind::Secret).await?.of(&frame.app, name);
    render(&SecretPage { frame: &frame, name, current, uses, history })
}

fn state(secret: &SecretInfo) -> StatusLabel {
    StatusLabel::new(match secret {
        SecretInfo { readable: false, .. } => "unreadable",
        SecretInfo { previous: Some(_), .. } => "rotating",
        SecretInfo { .. } => "ready",
    })
}
