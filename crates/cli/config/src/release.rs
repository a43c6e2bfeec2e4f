//! `synod release`.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{json, to_string_pretty};
use synod_cli_session::{CliSession, run_app_command};
use synod_operation::{Failure, FailureKind};
use synod_releases::{
    AppSettings, Release, ReleaseDiff, ReleaseError, ReleaseSummary, SettingDiff,
};
use synod_term::{Exit, OutputFormat, Table, Terminal, Tone, format_time_ms, printable};

use crate::target::{CommonArgs, TargetApp};

/// List, show and compare the releases of an app.
///
/// Every `synod up` that changes something makes a release, and so does a change of a configuration
/// or a secret. `synod rollback` restores an earlier one. The values of variables are masked.
#[derive(Debug, Args)]
pub struct ReleaseArgs {
    #[command(subcommand)]
    command: ReleaseCommand,

    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Subcommand)]
enum ReleaseCommand {
    /// List the releases, newest first
    Ls,
    /// Show a release with its settings, and the versions of its configurations and secrets
    Show {
        /// The release [default: the newest]
        number: Option<u64>,
    },
    /// Compare two releases
    Diff {
        /// The old release [default: the one before the newest]
        old: Option<u64>,
        /// The new release [default: the newest]
        new: Option<u64>,
    },
}

pub fn run(session: &CliSession, args: &ReleaseArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &ReleaseArgs) -> Result<Exit> {
    let target = TargetApp::find(session, args.common.app.as_deref()).await?;
    let printed = print(&session.terminal, &target, args).await;
    printed.and(target.close(session).await).map(|()| Exit::Success)
}

async fn print(terminal: &Terminal, target: &TargetApp, args: &ReleaseArgs) -> Result<()> {
    let (api, is_json) = (target.api(), args.common.output == OutputFormat::Json);
    let list = api.list_releases().await?;
    let no_releases = ReleaseError::NoReleases { app: target.app.clone() }.to_string();
    let or_newest = |number: Option<u64>| {
        let number = number.or(list.releases.first().map(|newest| newest.number));
        number.ok_or_else(|| Failure::new(FailureKind::NotFound, no_releases.clone()))
    };
    let text = match args.command {
        ReleaseCommand::Ls if is_json => to_string_pretty(&list)?,
        ReleaseCommand::Ls if list.releases.is_empty() => {
            terminal.info(&no_releases);
            return Ok(());
        }
        ReleaseCommand::Ls => format_list(&list.releases, &terminal.for_stdout()),
        ReleaseCommand::Show { number } => {
            let release = api.show_release(or_newest(number)?).await?;
            if is_json {
                to_string_pretty(&release_json(&release))?
            } else {
                format_release(&release)
            }
        }
        ReleaseCommand::Diff { old, new } => {
            let diff = api.diff_releases(old, or_newest(new)?).await?;
            if is_json {
                to_string_pretty(&diff)?
            } else {
                format_diff(&diff, &terminal.for_stdout())
            }
        }
    };
    Ok(terminal.print(&text)?)
}

fn format_list(releases: &[ReleaseSummary], terminal: &Terminal) -> String {
    let mut table = Table::new(["RELEASE", "TIME", "AUTHOR", "CAUSE", "MESSAGE", "CHANGES"]);
    for release in releases {
        let row = [
            release.number.to_string(),
            format_time_ms(release.note.at_ms),
            release.note.author.clone(),
            release.cause.to_string(),
            release.note.message.clone(),
            format_changes(release),
        ];
        table.add_row(row.map(|text| if text.is_empty() { "-".into() } else { text.into() }));
    }
    table.render(terminal, terminal.stdout_width()).join("\n")
}

/// Names the first changed setting. If none differs, as after `synod down`, names the first change
/// of the plan instead.
fn format_changes(release: &ReleaseSummary) -> String {
    let (first, count) = match (release.differences.first(), release.changes.first()) {
        (Some(difference), _) => (difference.path.clone(), release.difference_count),
        (None, Some(row)) => (row.to_string(), release.changes.len()),
        (None, None) => return String::new(),
    };
    if count > 1 { format!("{first} and {} more", count - 1) } else { first }
}

fn release_json(release: &Release) -> serde_json::Value {
    let settings = AppSettings::from_release(release);
    let mut json = json!(release.summary);
    json["path"] = json!(release.manifest.app.path);
    json["settings"] = json!(settings.entries().collect::<BTreeMap<_, _>>());
    json
}

fn format_release(release: &Release) -> String {
    let ReleaseSummary { number, note, cause, changes, .. } = &release.summary;
    let app = &release.manifest.app;
    let mut lines = vec![format!("release {number} of {}: {cause}", app.name)];
    let fields = [
        ("time", format_time_ms(note.at_ms)),
        ("author", note.author.clone()),
        ("message", note.message.clone()),
        ("manifest", app.path.display().to_string()),
    ];
    let fields = fields.into_iter().chain(changes.iter().map(|row| ("change", row.to_string())));
    let fields = fields.filter(|(_, value)| !value.is_empty());
    lines.extend(fields.map(|(name, value)| format!("  {name:8}  {value}")));
    lines.push(String::new());
    let settings = AppSettings::from_release(release);
    lines.extend(settings.entries().map(|(path, value)| format!("{path} = {value}")));
    lines.iter().map(|line| printable(line, false)).collect::<Vec<_>>().join("\n")
}

fn format_diff(
    ReleaseDiff { from, to, settings, configs }: &ReleaseDiff,
    terminal: &Terminal,
) -> String {
    if settings.is_empty() {
        return format!("releases {from} and {to} have the same settings");
    }
    let mut lines = vec![format!("--- release {from}"), format!("+++ release {to}")];
    for SettingDiff { path, before, after } in settings {
        lines.extend(before.iter().map(|value| format!("-{path} = {value}")));
        lines.extend(after.iter().map(|value| format!("+{path} = {value}")));
    }
    for (name, diff) in configs {
        lines.extend([String::new(), format!("config {name}:")]);
        lines.extend(diff.lines().map(str::to_owned));
    }
    let paint = |line: &str| match line.chars().next() {
        Some('+') => terminal.paint(Tone::Success, line),
        Some('-') => terminal.paint(Tone::Error, line),
        _ => line.to_owned(),
    };
    lines.iter().map(|line| paint(&printable(line, false))).collect::<Vec<_>>().join("\n")
}
