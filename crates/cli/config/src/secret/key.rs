//! `synod secret key`. Export and import use the data directory, so keys never cross the admin API.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use clap::Subcommand;
use serde_json::json;
use synod_api::RootKeyRotationBody;
use synod_cli_session::{block_on, run_app_command};
use synod_daemon::launch;
use synod_operation::{Failure, FailureKind};
use synod_secrets::{ROOT_KEY_FILE, RootKeyStatus, RootKeys};
use synod_term::Exit;

use super::SecretContext;

#[derive(Debug, Subcommand)]
pub(super) enum KeyCommand {
    /// Copy the root key and its predecessors to a new file, for safe keeping
    Export {
        /// The file to create, or - for standard output
        file: PathBuf,
    },
    /// Add exported root keys to the data directory, which keeps the keys that it has
    Import {
        /// The exported file, or - for standard input
        file: PathBuf,
    },
    /// Switch to a new root key; values stay the same, and no instance restarts
    Rotate {
        /// Start a new key although the current one is missing; its secrets must be set again
        #[arg(long)]
        force: bool,
    },
}

pub(super) fn run(context: SecretContext<'_>, command: &KeyCommand) -> Result<Exit> {
    match command {
        KeyCommand::Export { file } => export(context, file),
        KeyCommand::Import { file } => block_on(import(context, file)),
        KeyCommand::Rotate { force } => {
            run_app_command(context.session, rotate(context, RootKeyRotationBody { force: *force }))
        }
    }
}

fn export(context: SecretContext<'_>, file: &Path) -> Result<Exit> {
    context.session.data_dir.require_local("`synod secret key export`")?;
    let data_dir = context.session.data_dir.path();
    let keys = RootKeys::load(data_dir)?;
    if keys.is_empty() {
        let message =
            format!("{} has no {ROOT_KEY_FILE}; the first secret creates it", data_dir.display());
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    if file == Path::new("-") {
        // Other commands treat a closed pipe as success. Here it would hide a lost export.
        let written = io::stdout().write_all(keys.to_text().as_bytes());
        written.map_err(|error| anyhow!("cannot write to standard output: {error}"))?;
        return Ok(Exit::Success);
    }
    create_private(file, &keys.to_text()).map_err(|error| {
        let exists = error.kind() == io::ErrorKind::AlreadyExists;
        let kind = if exists { FailureKind::Conflict } else { FailureKind::Failed };
        Failure::new(kind, format!("cannot create {}: {error}; name a new file", file.display()))
    })?;
    let message =
        format!("exported the root key to {}; keep it apart from backups", file.display());
    context.report(&json!({ "ids": keys.ids() }), &message)
}

fn create_private(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    path.parent().map_or(Ok(()), synod_sys::file::sync_directory)
}

async fn import(context: SecretContext<'_>, file: &Path) -> Result<Exit> {
    context.session.data_dir.require_local("`synod secret key import`")?;
    let keys = match file == Path::new("-") {
        true => RootKeys::read(&mut io::stdin(), file),
        false => RootKeys::read_file(file),
    };
    let keys = keys.map_err(|error| Failure::new(FailureKind::Usage, error.to_string()))?;
    let data_dir = &context.session.data_dir;
    data_dir.create()?;
    let added = keys.add_to(data_dir.path())?;
    let message = format!("imported the root key {} ({added} new)", keys.ids().join(", "));
    context.report(&json!({ "ids": keys.ids(), "added": added }), &message)?;
    // The import needs no daemon, but a running one knows whether these were the right keys.
    if let Ok(status) = data_dir.client().show_root_key().await {
        warn_unreadable(context, &status);
    }
    Ok(Exit::Success)
}

async fn rotate(context: SecretContext<'_>, body: RootKeyRotationBody) -> Result<Exit> {
    let session = context.session;
    let was_running = session.data_dir.client().is_up().await;
    let client = launch::ensure(&session.data_dir, &session.terminal).await?;
    let result = client.rotate_root_key(&body).await.and_then(|status| {
        warn_unreadable(context, &status);
        let message = format!(
            "the root key is now {}, and earlier exports cannot open new backups\nrun `synod secret \
             key export FILE`, and import the file on any other daemon of this store",
            status.id.as_deref().unwrap_or_default()
        );
        context.report(&status, &message)
    });
    if !was_running {
        launch::shutdown_if_idle(&client, &session.data_dir).await?;
    }
    result
}

fn warn_unreadable(context: SecretContext<'_>, status: &RootKeyStatus) {
    if !status.unreadable.is_empty() {
        context.session.terminal.error(&format!(
            "warning: these secrets need another root key, or `synod secret set`: {}",
            status.unreadable.join(", ")
        ));
    }
}
