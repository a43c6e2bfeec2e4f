//! The list of configurations, and the page of one with its content, history and diffs.

use std::collections::BTreeMap;

use askama::Template;
use synod_config::{ConfigError, ConfigVersion};
use synod_document::format_name;
use synod_jobs::ValueKind;
use synod_spec::ConfigSource;

use super::values::ValueUses;
use crate::console::Console;
use crate::display::TextDiff;
use crate::error::PageError;
use crate::frame::{PageFrame, PageResult, render};

#[derive(Template)]
#[template(path = "configs.html")]
struct ConfigsPage {
    frame: PageFrame,
    rows: Vec<ConfigRow>,
}

#[derive(Template)]
#[template(path = "config.html")]
struct ConfigPage<'a> {
    frame: &'a PageFrame,
    row: ConfigRow,
    /// Newest first.
    history: &'a [ConfigVersion],
    /// The document with its active profiles merged.
    text: String,
    /// The number of the version to compare with, and the diff from it.
    comparison: Option<(u64, TextDiff)>,
}

struct ConfigRow {
    name: String,
    /// `APP/NAME`, if another app owns the configuration.
    from: Option<String>,
    format: &'static str,
    version: ConfigVersion,
    uses: ValueUses,
}

pub(super) async fn list(console: Console, frame: PageFrame) -> PageResult {
    frame.require_control_keyspace(&console, "Configurations")?;
    let store = console.deps.deployer.configs();
    let heads = store.list(&frame.app).await?.into_iter();
    let mut owners: BTreeMap<_, _> =
        heads.map(|head| (head.name.clone(), (head.app, head.name))).collect();
    if frame.overview().is_some() {
        for (local, config) in console.jobs.app(&frame.app).await?.configs {
            if let ConfigSource::From { app, name } = config.source {
                owners.insert(local, (app, name));
            }
        }
    }
    let uses = ValueUses::read(&console, &frame, ValueKind::Config).await?;
    let mut rows = Vec::new();
    for (name, owner) in owners {
        let version = store.get(&owner.0, &owner.1, None).await?;
        rows.push(ConfigRow::new(&frame, &name, &owner, version, &uses));
    }
    render(&ConfigsPage { frame, rows })
}

pub(super) async fn show(console: Console, frame: PageFrame) -> PageResult {
    frame.require_control_keyspace(&console, "Configurations")?;
    let (deployer, name) = (&console.deps.deployer, frame.param_or_empty("name"));
    let owner = deployer.config_owner(&frame.app, name).await?;
    let history = match deployer.configs().history(&owner.0, &owner.1).await {
        Err(ConfigError::NotFound { .. }) => {
            let text = format!("{} has no configuration `{name}`.", frame.app);
            return Err(PageError::not_found(text));
        }
        history => history?,
    };
    let find = |number: u64| {
        let missing = || PageError::not_found(format!("`{name}` has no version {number}."));
        history.iter().find(|version| version.number == number).ok_or_else(missing)
    };
    let newest = history.first().map_or(0, |version| version.number);
    let selected = find(frame.number_param("version")?.unwrap_or(newest))?;
    let previous = history.iter().find(|version| version.number < selected.number);
    let from = frame.number_param("from")?.map(find).transpose()?.or(previous);
    let uses = ValueUses::read(&console, &frame, ValueKind::Config).await?;
    render(&ConfigPage {
        frame: &frame,
        row: ConfigRow::new(&frame, name, &owner, selected.clone(), &uses),
        history: &history,
        text: selected.content.text()?,
        comparison: from.map(|from| (from.number, TextDiff(from.content.diff(&selected.content)))),
    })
}

impl ConfigRow {
    fn new(
        frame: &PageFrame,
        name: &str,
        (app, stored_name): &(String, String),
        version: ConfigVersion,
        uses: &ValueUses,
    ) -> Self {
        Self {
            name: name.to_owned(),
            from: (*app != frame.app).then(|| format!("{app}/{stored_name}")),
            format: format_name(version.content.format),
            version,
            uses: uses.of(app, stored_name),
        }
    }
}
