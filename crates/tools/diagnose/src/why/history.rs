//! Reads a service's changes, exits and stops from the timeline.

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use synod_api::TimelineParams;
use synod_client::AdminClient;
use synod_diagnosis::{InstanceCrash, ServiceFacts, TimelineChange};
use synod_jobs::AppStatus;
use synod_logs::LogLine;
use synod_placement::{Phase, ServiceState};
use synod_telemetry::TimelineEvent;

use super::facts::ago_us;
use super::values::uses_values;

/// The maximum delay of a deployment's timestamp in the timeline.
const TIMELINE_LAG_MS: u64 = 1500;
/// A program that ran this long after printing a line has survived what the line reports.
const SURVIVED_MS: u64 = 5000;

/// An app's timeline events. Each kind is fetched separately, since a crash loop's exits would
/// crowd out the deployments.
pub(super) struct AppHistory {
    /// Deployments, and changes of configurations and secrets.
    deployed: Vec<TimelineEvent>,
    /// The time of the app's first deployment, or 0 if the timeline no longer has it.
    created_us: u64,
    exited: Vec<TimelineEvent>,
    ready: Vec<TimelineEvent>,
    restarted: Vec<TimelineEvent>,
    stopped: Vec<TimelineEvent>,
}

impl AppHistory {
    pub(super) async fn fetch(client: &AdminClient, status: &AppStatus) -> Self {
        let app = &status.app;
        let mut deployed = timeline(client, app, "deployed").await;
        let first = deployed.iter().rev().zip(1..).find(|(_, count)| *count == status.generation);
        let created_us = first.map_or(0, |(event, _)| event.at_us);
        if uses_values(status) {
            deployed.extend(value_changes(client, status).await);
            deployed.sort_by_key(|event| event.at_us);
        }
        Self {
            deployed,
            created_us,
            exited: timeline(client, app, "exited").await,
            ready: timeline(client, app, "ready").await,
            restarted: timeline(client, app, "restarted").await,
            stopped: timeline(client, app, "stopped").await,
        }
    }

    /// Returns the changes after the first deployment, before which nothing worked either.
    pub(super) fn changes(&self) -> impl Iterator<Item = TimelineChange> {
        let changes = self.deployed.iter().filter(|event| event.at_us > self.created_us);
        changes.cloned().map(|TimelineEvent { at_us, app, service, text, .. }| TimelineChange {
            at_ms: at_us / 1000,
            app,
            service,
            text,
        })
    }

    /// Adds the history to the facts of a service whose log is `lines`.
    pub(super) fn apply_to(&self, service: &mut ServiceFacts, lines: &[LogLine]) -> Result<()> {
        service.failing_since_ms = failing_since_ms(service, &self.exited);
        service.crashes = crashes(service, &self.exited);
        service.stopped_periods = stops(service, &self.stopped, &self.ready)?;
        let changes = self.deployed.iter().chain(&self.restarted).chain(&self.stopped);
        let changes = changes.filter(|event| event.is_about(&service.summary.service));
        let changed_ms = changes.map(|event| event.at_us / 1000).max().unwrap_or_default();
        service.recent_since_ms = service.recent_since_ms.max(changed_ms);
        if pod_exit_ms(service).is_none() && exited_silently(service, lines, changed_ms) {
            service.failure_output.clear();
        }
        service.survived_lines = survived_lines(service, lines).unwrap_or_default();
        Ok(())
    }
}

/// Returns a copy of each change of a configuration or a secret for each service that it affects.
async fn value_changes(client: &AdminClient, status: &AppStatus) -> Vec<TimelineEvent> {
    let mut changes = Vec::new();
    for kind in ["config", "secret"] {
        for event in timeline(client, &status.app, kind).await {
            for service in status.services.iter().filter(|service| event.is_about(&service.name)) {
                changes
                    .push(TimelineEvent { service: Some(service.name.clone()), ..event.clone() });
            }
        }
    }
    changes
}

/// Returns whether the last failed run printed nothing, so that the last output belongs to an
/// earlier run.
///
/// Exit events have no instance id, so this compares times: the output predates the failed version,
/// or the same replica slot had another crash between the output and the last crash.
fn exited_silently(service: &ServiceFacts, lines: &[LogLine], changed_ms: u64) -> bool {
    let line = last_line_of_ended_run(service, lines);
    let (Some(line), Some((last, earlier_crashes))) = (line, service.crashes.split_last()) else {
        return false;
    };
    let printed_ms = line.at_us / 1000;
    // Only a version's first run can print before the timeline records the deployment.
    let is_first_run = service.instances.iter().all(|(instance, _)| instance.restarts < 2);
    let predates_change = printed_ms + if is_first_run { TIMELINE_LAG_MS } else { 0 } < changed_ms;
    let slot = format!("{}/{} ", line.service, line.slot);
    let crashed_after_output =
        |crash: &InstanceCrash| crash.at_ms >= printed_ms && crash.text.starts_with(&slot);
    predates_change && changed_ms < last.at_ms
        || last.text.starts_with(&slot) && earlier_crashes.iter().any(crashed_after_output)
}

/// Returns the time of a Pod's last exit, which the timeline may record seconds later.
fn pod_exit_ms(service: &ServiceFacts) -> Option<u64> {
    let exits = service.instances.iter().filter_map(|(instance, status)| {
        let status = status.as_ref().filter(|status| status.pod.is_some())?;
        status.exit.as_ref().or(instance.previous_exit.as_ref())
    });
    exits.map(|exit| exit.at_ms).max()
}

fn last_line_of_ended_run<'a>(service: &ServiceFacts, lines: &'a [LogLine]) -> Option<&'a LogLine> {
    let is_running = |id: &str| {
        let mut statuses = service.instances.iter().filter_map(|(_, status)| status.as_ref());
        statuses.any(|status| status.id == id && status.phase == Phase::Running)
    };
    lines.iter().rfind(|line| !is_running(&line.instance))
}

/// Counts the lines of `failure_output` that were printed long before the run's exit.
fn survived_lines(service: &ServiceFacts, lines: &[LogLine]) -> Option<usize> {
    let instance = &last_line_of_ended_run(service, lines)?.instance;
    let exit_ms = pod_exit_ms(service).or_else(|| Some(service.crashes.last()?.at_ms))?;
    let since_ms = exit_ms.saturating_sub(SURVIVED_MS);
    let last =
        lines.iter().filter(|line| line.instance == *instance && line.at_us / 1000 >= since_ms);
    Some(service.failure_output.len().saturating_sub(last.count()))
}

/// Returns an app's events of one kind, oldest first, or nothing if the request fails.
pub(super) async fn timeline(client: &AdminClient, app: &str, kind: &str) -> Vec<TimelineEvent> {
    let params = TimelineParams {
        app: Some(app.into()),
        kind: Some(kind.into()),
        limit: 5000,
        ..Default::default()
    };
    client.show_timeline(&params).await.map(|timeline| timeline.events).unwrap_or_default()
}

/// Returns the time of the first of the service's consecutive failures.
fn failing_since_ms(service: &ServiceFacts, exits: &[TimelineEvent]) -> Option<u64> {
    let failures = service.instances.iter().map(|(instance, status)| {
        let exit = status.as_ref().and_then(|status| status.exit.as_ref());
        instance.failures as usize + usize::from(exit.is_some_and(|exit| exit.failure))
    });
    let earlier_failures = failures.max()?.checked_sub(1)?;
    let name = Some(service.summary.service.as_str());
    let mut exits = exits.iter().rev().filter(|event| event.service.as_deref() == name);
    exits.nth(earlier_failures).map(|event| event.at_us / 1000)
}

/// Returns the failed exits. The timeline lags by a second, so this also reads the instances'
/// statuses.
fn crashes(service: &ServiceFacts, exits: &[TimelineEvent]) -> Vec<InstanceCrash> {
    let name = &service.summary.service;
    let recorded = exits
        .iter()
        .filter(|exit| exit.is_about(name) && !exit.text.contains("ended as it should"));
    let recorded =
        recorded.map(|exit| InstanceCrash { at_ms: exit.at_us / 1000, text: exit.text.clone() });
    let from_statuses = service.instances.iter().flat_map(|(instance, status)| {
        let current = status.as_ref().and_then(|status| status.exit.as_ref());
        let exits = current.into_iter().chain(&instance.previous_exit).filter(|exit| exit.failure);
        exits.map(move |exit| InstanceCrash {
            at_ms: exit.at_ms,
            text: format!("{name}/{} {}", instance.slot, exit.cause),
        })
    });
    let mut crashes: Vec<_> = recorded.chain(from_statuses).collect();
    crashes.sort_unstable();
    // Compare only the `service/slot` prefix, because earlier releases worded the cause differently.
    crashes.dedup_by(|a, b| {
        a.at_ms == b.at_ms && a.text.split(' ').next() == b.text.split(' ').next()
    });
    crashes
}

/// Returns the periods from each stop until an instance was ready again.
fn stops(
    service: &ServiceFacts,
    stopped: &[TimelineEvent],
    ready: &[TimelineEvent],
) -> Result<Vec<Range<u64>>> {
    let times = |events: &[TimelineEvent]| -> Vec<u64> {
        let matching = events.iter().filter(|event| event.is_about(&service.summary.service));
        matching.map(|event| event.at_us / 1000).collect()
    };
    let ready = times(ready);
    let next_ready_ms =
        |from_ms: u64| ready.iter().copied().find(|at_ms| *at_ms > from_ms).unwrap_or(u64::MAX);
    let mut stops: Vec<_> =
        times(stopped).into_iter().map(|from_ms| from_ms..next_ready_ms(from_ms)).collect();
    // The timeline records a stop a second late.
    if matches!(service.summary.state, ServiceState::Stopped | ServiceState::Stopping) {
        stops.push(ago_us(Duration::ZERO)? / 1000..u64::MAX);
    }
    Ok(stops)
}
