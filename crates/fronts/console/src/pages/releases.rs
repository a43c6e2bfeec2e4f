//! The list of releases, and the comparison of two releases or two versions.

use askama::Template;
use synod_releases::{ReleaseDiff, ReleaseSummary, SettingDiff};

use crate::console::Console;
use crate::display::{LocalTime, TextDiff};
use crate::error::PageError;
use crate::frame::{PageFrame, PageResult, render};
use crate::history;

const DIFFERENCES_MAX: usize = 2000;

#[derive(Template)]
#[template(path = "releases.html")]
struct ReleasesPage {
    frame: PageFrame,
    releases: Vec<ReleaseSummary>,
    has_versions: bool,
}

#[derive(Template)]
#[template(path = "diff.html")]
struct DiffPage {
    frame: PageFrame,
    /// `Release` or `Version`.
    noun: &'static str,
    /// The number and time of each release or version, newest first.
    choices: Vec<(u64, LocalTime)>,
    from: u64,
    to: u64,
    /// The releases that made the differences, newest first.
    releases: Vec<ReleaseSummary>,
    differences: Vec<SettingDiff>,
    omitted: usize,
    configs: Vec<(String, TextDiff)>,
}

pub(super) async fn list(console: Console, frame: PageFrame) -> PageResult {
    frame.require_control_keyspace(&console, "Releases")?;
    let releases = history::releases(&console, &frame, &frame.app).await?;
    let has_versions = !console.versions.summaries(&frame.app).is_empty();
    render(&ReleasesPage { frame, releases, has_versions })
}

pub(super) async fn compare(console: Console, frame: PageFrame) -> PageResult {
    let wants_versions =
        frame.param_is("history", "versions") || !console.deps.deployer.control().is_supported();
    if !wants_versions && frame.store_error.is_some() {
        frame.require_running_app()?;
    }
    let releases = history::releases(&console, &frame, &frame.app).await?;
    let mut page = if wants_versions || releases.is_empty() {
        compare_versions(&console, frame)?
    } else {
        compare_releases(&console, frame, releases).await?
    };
    page.omitted = page.differences.len().saturating_sub(DIFFERENCES_MAX);
    page.differences.truncate(DIFFERENCES_MAX);
    render(&page)
}

async fn compare_releases(
    console: &Console,
    frame: PageFrame,
    mut releases: Vec<ReleaseSummary>,
) -> Result<DiffPage, PageError> {
    let choices =
        releases.iter().map(|release| (release.number, LocalTime::from_ms(release.note.at_ms)));
    let page = DiffPage::select(frame, "Release", choices.collect())?;
    let deployer = &console.deps.deployer;
    let from = deployer.releases().get(&page.frame.app, Some(page.from)).await?;
    let to = deployer.releases().get(&page.frame.app, Some(page.to)).await?;
    let diff = ReleaseDiff::load(&from, &to, deployer.configs()).await?;
    let (older, newer) = (page.from.min(page.to), page.from.max(page.to));
    releases
        .retain(|release| release.number == newer || (older + 1..newer).contains(&release.number));
    let configs = diff.configs.into_iter().map(|(name, diff)| (name, TextDiff(diff))).collect();
    Ok(DiffPage { releases, differences: diff.settings, configs, ..page })
}

fn compare_versions(console: &Console, frame: PageFrame) -> Result<DiffPage, PageError> {
    let versions = console.versions.summaries(&frame.app);
    let choices = versions.iter().rev().map(|version| (version.number, LocalTime(version.at_us)));
    let page = DiffPage::select(frame, "Version", choices.collect())?;
    let settings = |number| {
        console.versions.settings(&page.frame.app, number).ok_or_else(|| page.not_found(number))
    };
    Ok(DiffPage { differences: settings(page.from)?.differences(&settings(page.to)?), ..page })
}

impl DiffPage {
    /// Returns an empty comparison of the pair that the URL selects, by default the newest two.
    fn select(
        frame: PageFrame,
        noun: &'static str,
        choices: Vec<(u64, LocalTime)>,
    ) -> Result<Self, PageError> {
        let numbers: Vec<u64> = choices.iter().map(|(number, _)| *number).collect();
        let empty = "Nothing to compare yet. Each `synod up` that changes the app is recorded.";
        let newest = *numbers.first().ok_or_else(|| PageError::not_found(empty))?;
        let to = frame.number_param("to")?.unwrap_or(newest);
        let previous = numbers.iter().copied().find(|number| *number < to);
        let from = frame.number_param("from")?.or(previous).unwrap_or(to);
        let (releases, differences, omitted, configs) = Default::default();
        let page = Self { frame, noun, choices, from, to, releases, differences, omitted, configs };
        match [to, from].into_iter().find(|number| !numbers.contains(number)) {
            Some(number) => Err(page.not_found(number)),
            None => Ok(page),
        }
    }

    fn not_found(&self, number: u64) -> PageError {
        PageError::not_found(format!("{} {number} of {} was not found.", self.noun, self.frame.app))
    }
}
