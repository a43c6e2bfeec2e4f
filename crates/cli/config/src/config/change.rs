//! `synod config set` and `rollback`, and the steps that all changes share.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use clap::Args;
use synod_api::{ConfigChangeResponse, ConfigDetails, ConfigRollbackBody, ConfigSetBody};
use synod_document::{CONTENT_BYTES_MAX, ConfigContent, Layout};
use synod_operation::{Failure, FailureKind, kind_of};
use synod_spec::ConfigFormat;
use synod_term::Exit;

use super::{ConfigContext, ConfigPath, parse_path};
use crate::rollout::{ChangedValue, WaitArgs, wait_for_rollout};

/// The number of times that setting a key starts again after losing to a concurrent change.
const RETRIES_MAX: usize = 16;

#[derive(Debug, Args)]
pub(super) struct ChangeArgs {
    /// Exit with 4, and change nothing, unless this is the current version
    #[arg(long, value_name = "N")]
    if_version: Option<u64>,

    /// The reason for the change, for the history
    #[arg(long, short, value_name = "TEXT")]
    message: Option<String>,

    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Debug, Args)]
pub(super) struct SetArgs {
    /// The configuration, and optionally a key, as in shop.limits.orders
    #[arg(value_name = "NAME[.KEY]", value_parser = parse_path)]
    path: ConfigPath,

    /// The key's new value; without a key, the whole of a plain-text configuration
    #[arg(required_unless_present = "file", allow_negative_numbers = true)]
    value: Option<String>,

    /// Read the value from this file, or from standard input with `-`
    #[arg(long, short, conflicts_with = "value")]
    file: Option<PathBuf>,

    /// Change this profile's layer instead of the base
    #[arg(long)]
    profile: Option<String>,

    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(super) struct RollbackArgs {
    /// The configuration
    name: String,
    /// The version to return to [default: the previous one]
    version: Option<u64>,

    #[command(flatten)]
    change: ChangeArgs,
}

pub(super) async fn set(context: &ConfigContext<'_>, args: &SetArgs) -> Result<Exit> {
    let ConfigPath { name, key } = &args.path;
    let value = match &args.file {
        Some(path) => read_text(path)?,
        None => args.value.clone().unwrap_or_default(),
    };
    let change = ConfigChange { context, name, args: &args.change };
    let profile = args.profile.as_deref();
    if key.is_empty() && args.file.is_none() && !value.is_empty() {
        check_inline_document(&change, &value).await?;
    }
    let response = match key.is_empty() {
        true => change.store(profile, &value, args.change.if_version).await?,
        false => set_key(&change, profile, key, &value).await?,
    };
    change.finish(&response).await
}

/// Refuses `set NAME FILE` and `set NAME KEY=VALUE`. Both arguments are valid documents in most
/// formats, and would replace the whole configuration.
async fn check_inline_document(change: &ConfigChange<'_>, value: &str) -> Result<()> {
    let name = change.name;
    let remedy = if change.read_current().await?.content.format != ConfigFormat::Text {
        format!("write `{name}.KEY VALUE` to set one key, or `{name} --file FILE` to replace all")
    } else if Path::new(value).is_file() {
        "add `--file` to store that file, or pipe the text into `--file -`".to_owned()
    } else {
        return Ok(());
    };
    let label = change.context.label(name);
    let message = format!("the argument would replace all of {label}; {remedy}");
    Err(Failure::new(FailureKind::Usage, message).into())
}

async fn set_key(
    change: &ConfigChange<'_>,
    profile: Option<&str>,
    key: &str,
    value: &str,
) -> Result<ConfigChangeResponse> {
    for _ in 0..RETRIES_MAX {
        match try_set_key(change, profile, key, value).await {
            Err(error)
                if kind_of(&error) == FailureKind::Conflict && change.args.if_version.is_none() => {
            }
            result => return result,
        }
    }
    try_set_key(change, profile, key, value).await
}

async fn try_set_key(
    change: &ConfigChange<'_>,
    profile: Option<&str>,
    key: &str,
    value: &str,
) -> Result<ConfigChangeResponse> {
    let ConfigChange { context, name, .. } = change;
    let ConfigDetails { info, mut content, .. } = change.read_current().await?;
    let before = lookup_json(&content, key);
    let layout = content.set_key(profile, key, value);
    let layout = layout.map_err(|error| context.failure(FailureKind::Usage, name, &error))?;
    let response = change.store(profile, content.layer(profile)?, Some(info.version)).await?;
    if layout == Layout::Rewritten {
        context.info(&format!(
            "warning: `{key}` could not be replaced in place, so the document was reformatted without comments; \
             `synod config edit` keeps them"
        ));
    }
    match (profile, content.profile_of(key)?) {
        (Some(profile), _) if !content.active.iter().any(|active| active == profile) => {
            context.info(&format!("note: profile {profile} is not active"));
        }
        (_, Some(winner)) if profile != Some(winner) => context.info(&format!(
            "warning: the active profile {winner} overrides `{key}`; add `--profile {winner}` to change what services get"
        )),
        _ if before.is_none() => context.info(&format!("note: `{key}` is a new key")),
        _ if before.is_some_and(|old| !old.is_string() && !old.is_null())
            && lookup_json(&content, key).is_some_and(|new| new.is_string()) =>
        {
            context.info(&format!("warning: `{key}` changed its type, and is now a string"));
        }
        _ => {}
    }
    Ok(response)
}

fn lookup_json(content: &ConfigContent, key: &str) -> Option<serde_json::Value> {
    content.parse().ok()?.lookup_json(key).ok()
}

pub(super) async fn roll_back(context: &ConfigContext<'_>, args: &RollbackArgs) -> Result<Exit> {
    let change = ConfigChange { context, name: &args.name, args: &args.change };
    let body = ConfigRollbackBody {
        version: args.version,
        expected_version: args.change.if_version,
        author: context.session.author(),
        message: args.change.message.clone(),
    };
    let response = context.target.api().roll_back_config(&args.name, &body).await;
    change.finish(&response.map_err(|error| change.note_unknown_outcome(error))?).await
}

/// A change to one configuration.
pub(super) struct ConfigChange<'a> {
    pub(super) context: &'a ConfigContext<'a>,
    pub(super) name: &'a str,
    pub(super) args: &'a ChangeArgs,
}

impl ConfigChange<'_> {
    /// Returns the version to modify. Fails if storing the result is certain to fail.
    pub(super) async fn read_current(&self) -> Result<ConfigDetails> {
        let details = self.context.target.api().show_config(self.name, None).await?;
        let (label, version) = (self.context.label(self.name), details.info.version);
        if let Some((app, name)) = details.from.as_deref().and_then(|from| from.split_once('/')) {
            let message =
                format!("{label} comes from {app}/{name}; change {name} with `--app {app}`");
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        if let Some(expected) = self.args.if_version.filter(|expected| *expected != version) {
            let message =
                format!("{label} is at version {version}, not {expected}; nothing changed");
            return Err(Failure::new(FailureKind::Conflict, message).into());
        }
        Ok(details)
    }

    /// Replaces the text of one layer.
    pub(super) async fn store(
        &self,
        profile: Option<&str>,
        text: &str,
        expected_version: Option<u64>,
    ) -> Result<ConfigChangeResponse> {
        let body = ConfigSetBody {
            text: text.to_owned(),
            profile: profile.map(str::to_owned),
            expected_version,
            author: self.context.session.author(),
            message: self.args.message.clone(),
        };
        let response = self.context.target.api().set_config(self.name, &body).await;
        response.map_err(|error| self.note_unknown_outcome(error))
    }

    /// Reports a stored change, and waits until the instances have it.
    pub(super) async fn finish(&self, response: &ConfigChangeResponse) -> Result<Exit> {
        let Self { context, name, args } = self;
        let ConfigChangeResponse { version, previous_version, release, affected } = response;
        if context.is_json {
            context.print_json(response)?;
        }
        let mut apps: Vec<_> = affected.keys().cloned().collect();
        let mut undo = String::new();
        if version == previous_version {
            context.info(&format!("{} is unchanged at version {version}", context.label(name)));
            // Repeating a command must not succeed while its change is still failing.
            apps = context
                .target
                .client
                .list_apps()
                .await?
                .into_iter()
                .map(|overview| overview.app)
                .collect();
        } else {
            let release = release.map(|number| format!(" (release {number})")).unwrap_or_default();
            context.info(&format!("{} is now at version {version}{release}", context.label(name)));
            for (app, services) in affected.iter().filter(|(_, services)| !services.is_empty()) {
                context.info(&format!("updating {app}: {}", services.join(", ")));
            }
            undo = self.command("rollback", &format!(" {previous_version}"));
        }
        let changed = ChangedValue::Config { name, apps: &apps, release: *release };
        wait_for_rollout(context.session, &context.target, &args.wait, changed, &undo).await
    }

    /// Formats a command for this configuration. `arguments` is empty or starts with a space.
    pub(super) fn command(&self, verb: &str, arguments: &str) -> String {
        format!("synod config {verb} {}{arguments} --app {}", self.name, self.context.target.app)
    }

    fn note_unknown_outcome(&self, error: anyhow::Error) -> anyhow::Error {
        let kind @ (FailureKind::TimedOut | FailureKind::Unreachable) = kind_of(&error) else {
            return error;
        };
        let history = self.command("history", "");
        Failure::new(
            kind,
            format!("{error:#}\nthe change may have been stored; check with `{history}`"),
        )
        .into()
    }
}

/// Reads a file, or standard input for `-`.
pub(super) fn read_text(path: &Path) -> Result<String> {
    let (source, text) = match path == Path::new("-") {
        true => ("standard input".to_owned(), read_bounded(std::io::stdin())),
        false => (
            path.display().to_string(),
            File::open(path).map_err(Into::into).and_then(read_bounded),
        ),
    };
    text.map_err(|error| {
        Failure::new(FailureKind::Usage, format!("cannot use {source}: {error}")).into()
    })
}

fn read_bounded(input: impl Read) -> Result<String> {
    let (mut bytes, limit) = (Vec::new(), CONTENT_BYTES_MAX as u64);
    input.take(limit + 1).read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() <= CONTENT_BYTES_MAX,
        "it exceeds the limit of {}",
        synod_text::format_size(limit)
    );
    // A failed command in a pipeline must not erase a configuration.
    ensure!(!bytes.is_empty(), "it is empty; to store nothing, pass '' to `synod config set`");
    Ok(String::from_utf8(bytes)?)
}
