//! Prints the last log lines of failed instances.

use std::collections::BTreeSet;

use anyhow::Result;
use synod_cli_session::log_lines;
use synod_jobs::{AppStatus, InstanceReport};
use synod_logs::{LogLine, LogQuery};
use synod_placement::{Desired, ExitCause, Instance, Phase};
use synod_term::Tone;

use super::AppWatcher;

/// The number of lines printed for a failed instance.
const TAIL_LINES: usize = 20;

/// The number of a service's lines to search for a failed instance whose id is unknown.
const LINES_TO_SEARCH: usize = 1000;

impl AppWatcher {
    /// Prints the last lines of each failed instance once, even if it was already replaced.
    pub(super) async fn print_failures(&mut self, status: &AppStatus) -> Result<()> {
        let reports = || status.services.iter().flat_map(|service| &service.instances);
        let is_stopping = |report: &&InstanceReport| report.instance.desired == Desired::Stop;
        self.stopping
            .extend(reports().filter(is_stopping).map(|report| report.instance.id.clone()));
        let current_ids: BTreeSet<&str> = reports().map(|report| &*report.instance.id).collect();
        for report in reports() {
            self.print_failure(report, &current_ids).await?;
        }
        Ok(())
    }

    async fn print_failure(
        &mut self,
        report: &InstanceReport,
        current_ids: &BTreeSet<&str>,
    ) -> Result<()> {
        let id = &report.instance.id;
        if has_failed(report) {
            if self.reported_failures.insert(id.clone()) {
                self.print_instance_tail(report).await?;
            }
        } else if replaces_failed(report) && self.checked_replacements.insert(id.clone()) {
            self.print_predecessor_tail(&report.instance, current_ids).await?;
        }
        Ok(())
    }

    /// Prints the last lines of this instance only. Output of its running siblings would bury the
    /// cause.
    pub(super) async fn print_instance_tail(&mut self, report: &InstanceReport) -> Result<()> {
        let InstanceReport { instance, status } = report;
        let query = LogQuery {
            instance: Some(instance.id.clone()),
            // Avoid scanning older logs.
            since_ms: status.as_ref().and_then(|status| status.started_ms),
            tail: Some(TAIL_LINES),
            ..self.service_query(instance)
        };
        let lines = self.read_logs(&query).await?;
        self.print_tail(&instance.service, &lines);
        Ok(())
    }

    /// Prints the last lines of the failed predecessor of `replacement`, once.
    ///
    /// An instance that fails immediately may never appear in a status, so its id is taken from the
    /// logs. It may have logged nothing, so current and deliberately stopped instances of the slot
    /// are excluded.
    async fn print_predecessor_tail(
        &mut self,
        replacement: &Instance,
        current_ids: &BTreeSet<&str>,
    ) -> Result<()> {
        let query = LogQuery { tail: Some(LINES_TO_SEARCH), ..self.service_query(replacement) };
        let mut lines = self.read_logs(&query).await?;
        let is_candidate = |id: &str| !current_ids.contains(id) && !self.stopping.contains(id);
        lines.retain(|line| line.slot == replacement.slot && is_candidate(&line.instance));
        let Some(failed) = lines.last().map(|line| line.instance.clone()) else { return Ok(()) };
        if self.reported_failures.insert(failed.clone()) {
            lines.retain(|line| line.instance == failed);
            let first = lines.len().saturating_sub(TAIL_LINES);
            self.print_tail(&replacement.service, &lines[first..]);
        }
        Ok(())
    }

    fn service_query(&self, instance: &Instance) -> LogQuery {
        LogQuery { services: vec![instance.service.clone()], ..LogQuery::new(&self.app) }
    }

    /// Runs the query. Returns no lines if the logs are already being streamed.
    async fn read_logs(&self, query: &LogQuery) -> Result<Vec<LogLine>> {
        let mut collected = Vec::new();
        if !self.events.has_logs() {
            let mut lines = self.client.read_logs(query).await?;
            while let Some(line) = lines.next().await? {
                collected.push(line);
            }
        }
        Ok(collected)
    }

    /// Prints `lines`, unless they repeat an earlier failure of the service. Numbers such as times
    /// and ports do not count as a difference.
    fn print_tail(&mut self, service: &str, lines: &[LogLine]) {
        let words = lines.iter().flat_map(|line| line.text.split_whitespace());
        let tail = words.filter(|word| !word.contains(|c: char| c.is_ascii_digit())).collect();
        let is_new = self.printed_tails.insert((service.to_owned(), tail));
        let formatted =
            lines.iter().filter_map(|line| log_lines::format_line(line, &self.terminal));
        let text: Vec<_> = formatted.map(|line| format!("  {line}")).collect();
        if is_new && !text.is_empty() {
            let heading = format!("the last lines of {}/{service}:", self.app);
            self.display.info(&format!(
                "{}\n{}",
                self.terminal.paint(Tone::Bold, &heading),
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

/// Returns whether the instance replaces a failed one and is not ready. Excludes stopping
/// instances, whose predecessor was reported long ago.
fn replaces_failed(report: &InstanceReport) -> bool {
    let InstanceReport { instance, status } = report;
    let has_failed = instance.previous_exit.as_ref().is_some_and(|exit| {
        // An instance that failed to start has no logs.
        exit.failure && !matches!(exit.cause, ExitCause::StartFailed(_))
    });
    let is_ready = status.as_ref().is_some_and(|status| status.ready);
    has_failed && instance.failures > 0 && instance.desired != Desired::Stop && !is_ready
}
