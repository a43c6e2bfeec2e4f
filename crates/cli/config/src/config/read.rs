//! `synod config ls`, `get`, `history` and `diff`.

use std::io::Write;

use anyhow::Result;
use clap::Args;
use serde_json::json;
use synod_api::ConfigDetails;
use synod_document::{ConfigContent, format_name};
use synod_operation::FailureKind;
use synod_term::{Exit, Table, TableCell, Tone, format_time_ms};

use super::{ConfigContext, ConfigPath, parse_path};

#[derive(Debug, Args)]
pub(super) struct GetArgs {
    /// The configuration, and optionally a key, as in shop.limits.orders
    #[arg(value_name = "NAME[.KEY]", value_parser = parse_path)]
    path: ConfigPath,

    /// The version [default: the current one]
    #[arg(long, value_name = "N")]
    version: Option<u64>,

    /// Merge these profiles instead of the active ones
    #[arg(long, value_delimiter = ',')]
    profile: Vec<String>,

    /// Print one layer unmerged, as `set` takes it: the base, or that of the last --profile
    #[arg(long)]
    layer: bool,
}

#[derive(Debug, Args)]
pub(super) struct DiffArgs {
    /// The configuration
    name: String,
    /// The old version [default: the previous one]
    old: Option<u64>,
    /// The new version [default: the current one]
    new: Option<u64>,
}

pub(super) async fn list(context: &ConfigContext<'_>) -> Result<Exit> {
    let list = context.target.api().list_configs().await?;
    if context.is_json {
        return context.print_json(&list);
    }
    if list.configs.is_empty() {
        let app = &context.target.app;
        context.info(&format!("{app} has no configurations; declare `[config.NAME]` in its manifest, and run `synod up`"));
        return Ok(Exit::Success);
    }
    let mut table =
        Table::new(["NAME", "VERSION", "FORMAT", "PROFILES", "FROM", "CHANGED", "SERVICES"]);
    for config in list.configs {
        let row = [
            config.name,
            config.current.version.to_string(),
            config.format,
            config.active.join(","),
            config.from.unwrap_or_default(),
            format_time_ms(config.current.at_ms),
            config.services.join(","),
        ];
        table.add_row(row.map(cell));
    }
    print_table(context, &table)
}

pub(super) async fn history(context: &ConfigContext<'_>, name: &str) -> Result<Exit> {
    let history = context.target.api().show_config_history(name).await?;
    if context.is_json {
        return context.print_json(&history);
    }
    let mut table = Table::new(["VERSION", "TIME", "AUTHOR", "MESSAGE"]);
    for info in history.versions {
        let row = [info.version.to_string(), format_time_ms(info.at_ms), info.author, info.message];
        table.add_row(row.map(cell));
    }
    print_table(context, &table)
}

pub(super) async fn get(context: &ConfigContext<'_>, args: &GetArgs) -> Result<Exit> {
    let ConfigPath { name, key } = &args.path;
    let ConfigDetails { info, mut content, .. } =
        context.target.api().show_config(name, args.version).await?;
    let not_found = |error| context.failure(FailureKind::NotFound, name, &error);
    if args.layer {
        let text = content.layer(args.profile.last().map(String::as_str)).map_err(not_found)?;
        content = ConfigContent::new(content.format, text);
    } else if !args.profile.is_empty() {
        content = content.with_active(&args.profile);
    }
    let document = content.parse().map_err(not_found)?;
    let text = document.lookup(key).map_err(not_found)?;
    if context.is_json {
        return context.print_json(&json!({
            "name": name,
            "version": info.version,
            "format": format_name(content.format),
            "active": content.active,
            "text": text,
            "value": document.lookup_json(key)?,
        }));
    }
    if !key.is_empty() || context.session.terminal.stdout_is_terminal() {
        return context.print(&text);
    }
    // A redirected document keeps its exact bytes.
    std::io::stdout().write_all(text.as_bytes())?;
    std::io::stdout().flush()?;
    Ok(Exit::Success)
}

pub(super) async fn diff(context: &ConfigContext<'_>, args: &DiffArgs) -> Result<Exit> {
    let (api, name) = (context.target.api(), &args.name);
    let ConfigDetails { info, content, .. } = api.show_config(name, args.new).await?;
    let (old, new) = (args.old.unwrap_or(info.version.saturating_sub(1)), info.version);
    let diff = match old {
        0 => ConfigContent::new(content.format, "").diff(&content),
        _ => api.show_config(name, Some(old)).await?.content.diff(&content),
    };
    if context.is_json {
        return context.print_json(&json!({ "name": name, "old": old, "new": new, "diff": diff }));
    }
    if diff.is_empty() {
        context.info(&format!("versions {old} and {new} of {} are equal", context.label(name)));
        return Ok(Exit::Success);
    }
    let terminal = context.session.terminal.for_stdout();
    let paint = |line: &str| match line.chars().next() {
        Some('+') => terminal.paint(Tone::Success, line),
        Some('-') => terminal.paint(Tone::Error, line),
        _ => line.to_owned(),
    };
    let lines: Vec<_> = diff.split('\n').map(paint).collect();
    context
        .print(&format!("--- {name} version {old}\n+++ {name} version {new}\n{}", lines.join("\n")))
}

fn cell(text: String) -> TableCell {
    if text.is_empty() { "-".into() } else { text.into() }
}

fn print_table<const N: usize>(context: &ConfigContext<'_>, table: &Table<N>) -> Result<Exit> {
    let terminal = context.session.terminal.for_stdout();
    context.print(&table.render(&terminal, terminal.stdout_width()).join("\n"))
}
