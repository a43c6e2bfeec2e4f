//! `synod config edit`. A modified draft is removed only after the daemon has stored it.

use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Args;
use synod_api::{ConfigChangeResponse, ConfigDetails};
use synod_daemon::launch;
use synod_document::format_name;
use synod_operation::{Failure, FailureKind, Interrupts, kind_of};
use synod_term::{Exit, confirm};
use tokio::process::Command;

use super::ConfigContext;
use super::change::{ChangeArgs, ConfigChange, read_text};

#[derive(Debug, Args)]
pub(super) struct EditArgs {
    /// The configuration
    name: String,

    /// Edit this profile's layer instead of the base
    #[arg(long)]
    profile: Option<String>,

    #[command(flatten)]
    change: ChangeArgs,
}

pub(super) async fn edit(context: &ConfigContext<'_>, args: &EditArgs) -> Result<Exit> {
    let change = ConfigChange { context, name: &args.name, args: &args.change };
    let profile = args.profile.as_deref();
    let ConfigDetails { info, content, .. } = change.read_current().await?;
    let original = content
        .layer(profile)
        .map_err(|error| context.failure(FailureKind::Usage, &args.name, &error))?;
    let suffix = format!("-{}.{}", args.name, format_name(content.format));
    let path = write_temp_file(&suffix, original).context("failed to create a temporary file")?;
    let draft = Draft { change: &change, path, profile, original, version: info.version };
    let stored = match draft.edit_until_stored().await {
        Err(error) if draft.is_modified() => return Err(draft.recovery_error(&error).into()),
        stored => stored,
    };
    // A leftover temporary file is harmless.
    let _ = std::fs::remove_file(&draft.path);
    match stored? {
        Some(response) => change.finish(&response).await,
        None => {
            context.info("the text is unchanged, so nothing was stored");
            Ok(Exit::Success)
        }
    }
}

/// A temporary copy of one layer.
struct Draft<'a> {
    change: &'a ConfigChange<'a>,
    path: PathBuf,
    profile: Option<&'a str>,
    original: &'a str,
    version: u64,
}

impl Draft<'_> {
    /// Returns `None` if the user changed nothing.
    async fn edit_until_stored(&self) -> Result<Option<ConfigChangeResponse>> {
        loop {
            run_editor(&self.path).await?;
            if !self.is_modified() {
                return Ok(None);
            }
            let mut interrupts = Interrupts::new()?;
            let stored = tokio::select! {
                biased;
                stored = self.store_or_prompt() => stored?,
                () = interrupts.next() => return Err(Failure::new(FailureKind::Interrupted, "interrupted").into()),
            };
            if stored.is_some() {
                return Ok(stored);
            }
        }
    }

    /// Returns `None` if the text is invalid and the user wants to correct it.
    async fn store_or_prompt(&self) -> Result<Option<ConfigChangeResponse>> {
        let session = self.change.context.session;
        // The daemon may have exited while the editor was open.
        launch::ensure(&session.data_dir, &session.terminal).await?;
        match self.change.store(self.profile, &read_text(&self.path)?, Some(self.version)).await {
            Err(error)
                if kind_of(&error) == FailureKind::Usage && std::io::stdin().is_terminal() =>
            {
                session.terminal.error(&format!("{error:#}"));
                ensure!(
                    confirm("Edit again?").await?,
                    Failure::new(FailureKind::Usage, "nothing changed")
                );
                Ok(None)
            }
            stored => stored.map(Some),
        }
    }

    fn is_modified(&self) -> bool {
        !std::fs::read(&self.path).is_ok_and(|bytes| bytes == self.original.as_bytes())
    }

    fn recovery_error(&self, error: &anyhow::Error) -> Failure {
        let (path, version) = (self.path.display(), self.version);
        let mut arguments = format!(" --file {path}");
        arguments.extend(self.profile.map(|profile| format!(" --profile {profile}")));
        let step = if kind_of(error) == FailureKind::Conflict {
            format!(
                "add the changes that `{}` shows",
                self.change.command("diff", &format!(" {version}"))
            )
        } else {
            arguments += &format!(" --if-version {version}");
            "check it".to_owned()
        };
        let set = self.change.command("set", &arguments);
        Failure::new(
            kind_of(error),
            format!("{error:#}\nyour text is kept in {path}\n{step}, then run `{set}`"),
        )
    }
}

fn write_temp_file(suffix: &str, text: &str) -> Result<PathBuf> {
    let mut file = tempfile::Builder::new().prefix("synod-").suffix(suffix).tempfile()?;
    file.write_all(text.as_bytes())?;
    Ok(file.keep()?.1)
}

async fn run_editor(path: &Path) -> Result<()> {
    let configured = ["VISUAL", "EDITOR"]
        .into_iter()
        .flat_map(std::env::var)
        .find(|editor| !editor.trim().is_empty());
    let editor = configured.or_else(|| std::io::stdin().is_terminal().then(|| "vi".to_owned()));
    let message =
        "cannot start an editor without a terminal; set EDITOR, or use `synod config set`";
    let editor = editor.ok_or_else(|| Failure::new(FailureKind::Usage, message))?;
    // Ctrl-C belongs to the editor.
    let _interrupts = Interrupts::new()?;
    // The variable may include arguments, as in `code --wait`.
    let status = Command::new("sh")
        .args(["-c", &format!("exec {editor} \"$1\""), "sh"])
        .arg(path)
        .status()
        .await;
    let status = status.context("failed to start the editor")?;
    ensure!(status.success(), "the editor `{editor}` failed ({status}); nothing changed");
    Ok(())
}
