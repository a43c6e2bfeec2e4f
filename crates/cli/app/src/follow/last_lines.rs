//! What services printed before they failed.

use std::collections::BTreeSet;

use anyhow::Result;
use synod_cli_session::log_lines;
use synod_jobs::{AppStatus, InstanceReport};
use synod_logs::{LogLine, LogQuery};
use synod_placement::{Desired, ExitCause, Instance, Phase};
use synod_term::Tone;

use super::Follow;

/// How many lines are shown of a service that fails.
const LINES_OF_FAILED: usize = 20;

/// Among how many lines of its service those of a run are looked for whose name is not known.
const LINES_TO_SEARCH: usize = 1000;

impl Follow {
    /// Shows once what each instance that failed printed last, or the one that it stands in for.
    pub(super) async fn show_failures(&mut self, status: &AppStatus) -> Result<()> {
        let reports = || status.services.iter().flat_map(|service| &service.instances);
        let is_ending = |report: &&InstanceReport| report.instance.desired == Desired::Stop;
        self.ending.extend(reports().filter(is_ending).map(|report| report.instance.id.clone()));
        let there: BTreeSet<&str> = reports().map(|report| &*report.instance.id).collect();
        for report in reports() {
            self.show_failure(report, &there).await?;
        }
        Ok(())
    }

    async fn show_failure(
        &mut self,
        report: &InstanceReport,
        there: &BTreeSet<&str>,
    ) -> Result<()> {
        let id = &report.instance.id;
        if has_failed(report) {
            if self.shown.insert(id.clone()) {
                self.show_last_lines(report).await?;
            }
        } else if follows_failure(report) && self.looked.insert(id.clone()) {
            self.show_run_before(&report.instance, there).await?;
        }
        Ok(())
    }

    /// Shows what this instance printed last. Its fellows run on, and their lines would bury why it
    /// did not.
    pub(super) async fn show_last_lines(&mut self, report: &InstanceReport) -> Result<()> {
        let InstanceReport { instance, status } = report;
        let query = LogQuery {
            instance: Some(instance.id.clone()),
            // So what was printed long before need not be read.
            since_ms: status.as_ref().and_then(|status| status.started_ms),
            tail: Some(LINES_OF_FAILED),
            ..self.lines_of(instance)
        };
        let lines = self.read(&query).await?;
        self.tell(&instance.service, &lines);
        Ok(())
    }

    /// Shows the same of the failed run before `next`, unless that was done. What fails at once may be replaced
    /// between two looks at the app. It may have printed nothing: others of its slot, which are `there` or were asked to
    /// end, are not meant.
    async fn show_run_before(&mut self, next: &Instance, there: &BTreeSet<&str>) -> Result<()> {
        let query = LogQuery { tail: Some(LINES_TO_SEARCH), ..self.lines_of(next) };
        let mut lines = self.read(&query).await?;
        let is_meant = |id: &str| !there.contains(id) && !self.ending.contains(id);
        lines.retain(|line| line.slot == next.slot && is_meant(&line.instance));
        let Some(failed) = lines.last().map(|line| line.instance.clone()) else { return Ok(()) };
        if self.shown.insert(failed.clone()) {
            lines.retain(|line| line.instance == failed);
            let first = lines.len().saturating_sub(LINES_OF_FAILED);
            self.tell(&next.service, &lines[first..]);
        }
        Ok(())
    }

    fn lines_of(&self, instance: &Instance) -> LogQuery {
        LogQuery { services: vec![instance.service.clone()], ..LogQuery::new(&self.app) }
    }

    /// Nothing where lines are shown when they are printed.
    async fn read(&self, query: &LogQuery) -> Result<Vec<LogLine>> {
        let mut read = Vec::new();
        if !self.beside.has_logs() {
            let mut lines = self.client.read_logs(query).await?;
            while let Some(line) = lines.next().await? {
                read.push(line);
            }
        }
        Ok(read)
    }

    /// Shows the last lines of a run of `service`, unless the run before said the same.
    fn tell(&mut self, service: &str, lines: &[LogLine]) {
        let told: Vec<_> = lines.iter().map(|line| line.text.clone()).collect();
        let is_news = self.told.get(service) != Some(&told);
        self.told.insert(service.to_owned(), told);
        let shown = lines.iter().filter_map(|line| log_lines::shown(line, &self.terminal));
        let text: Vec<_> = shown.map(|line| format!("  {line}")).collect();
        if is_news && !text.is_empty() {
            let head = format!("the last lines of {}/{service}:", self.app);
            self.live.say(&format!(
                "{}\n{}",
                self.terminal.paint(Tone::Strong, &head),
                text.join("\n")
            ));
        }
    }
}

fn has_failed(report: &InstanceReport) -> bool {
    report.status.as_ref().is_some_and(|status| {
        let failure = status.exit.as_ref().is_some_and(|exit| exit.failure);
        status.phase == Phase::Exited && failure
    })
}

/// Whether it stands in for one that failed, and is not ready. One that ends was told of long ago.
fn follows_failure(report: &InstanceReport) -> bool {
    let InstanceReport { instance, status } = report;
    let has_failed = instance.previous_exit.as_ref().is_some_and(|exit| {
        // One that could not be started has printed nothing.
        exit.failure && !matches!(exit.cause, ExitCause::StartFailed(_))
    });
    let is_ready = status.as_ref().is_some_and(|status| status.ready);
    has_failed && instance.failures > 0 && instance.desired != Desired::Stop && !is_ready
}
