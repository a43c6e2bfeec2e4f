//! Reads one Pod's log, across restarts of its container and outages of the API server.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use synod_jobs::InstanceReport;
use synod_kube::{KubeClient, KubeError, PodLogLine, PodLogOptions};
use synod_logs::{LevelTracker, LogEvent, LogLine, LogQuery, LogStream, SegmentRecord};
use synod_placement::{Instance, Phase};
use synod_task::TaskKind;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use super::{PodView, with_timeout};
use crate::cluster::RETRY_INTERVAL;

const BUFFERED_LINES: usize = 8;
/// A log has no heartbeats, so only a new request shows whether a silent one is broken.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct PodFeed {
    kube: KubeClient,
    pod: String,
    query: LogQuery,
    events: mpsc::Sender<LogEvent>,
    levels: LevelTracker,
    /// The time of the newest line that was read.
    position_ns: Option<u64>,
    /// The number of restarts when the previous run was last read.
    restarts: u32,
}

impl PodFeed {
    /// Returns the Pod's events, with one `NodeMissing` for each outage. A following feed ends after
    /// the sender of `reports` is dropped.
    pub(super) fn stream(
        view: &PodView,
        pod: &str,
        query: &LogQuery,
        reports: watch::Receiver<InstanceReport>,
    ) -> BoxStream<'static, LogEvent> {
        let (events, mut receiver) = mpsc::channel(BUFFERED_LINES);
        let feed = Self {
            kube: view.kube.clone(),
            pod: pod.to_owned(),
            query: query.clone(),
            events: events.clone(),
            levels: LevelTracker::default(),
            position_ns: None,
            restarts: 0,
        };
        view.tasks.spawn(TaskKind::transient("pod-log"), async move {
            tokio::select! {
                () = events.closed() => {}
                () = feed.run(reports) => {}
            }
        });
        stream::poll_fn(move |context| receiver.poll_recv(context)).boxed()
    }

    async fn run(mut self, mut reports: watch::Receiver<InstanceReport>) {
        let (mut follow, mut is_missing) = (false, false);
        loop {
            let (report, before) = (reports.borrow_and_update().clone(), self.position_ns);
            let result = self.read_runs(&report, follow).await;
            match &result {
                Ok(()) => self.send(LogEvent::CaughtUp).await,
                Err(_) if is_missing && self.position_ns == before => {}
                Err(error) => {
                    self.send(LogEvent::NodeMissing(format!(
                        "a Pod's log is unavailable: {error}"
                    )))
                    .await;
                }
            }
            is_missing = result.is_err();
            if !is_missing || self.position_ns.is_some() {
                self.query.tail = None;
            }
            let may_grow = is_missing || is_running(&report);
            let delay = match (may_grow, std::mem::replace(&mut follow, true)) {
                (true, false) => Duration::ZERO,
                (true, true) => RETRY_INTERVAL,
                (false, _) => Duration::MAX,
            };
            if !self.query.follow || matches!(timeout(delay, reports.changed()).await, Ok(Err(_))) {
                return;
            }
        }
    }

    async fn read_runs(&mut self, report: &InstanceReport, follow: bool) -> Result<(), KubeError> {
        if report.instance.restarts != self.restarts {
            self.read(report, PodLogOptions { previous: true, ..self.options() }).await?;
            self.restarts = report.instance.restarts;
        }
        self.read(report, PodLogOptions { follow, ..self.options() }).await
    }

    fn options(&self) -> PodLogOptions {
        let since_ms = self.position_ns.map(|ns| ns / 1_000_000).max(self.query.since_ms);
        // The last lines may not match a filter. At least one line is needed for the position.
        let tail = self.query.tail.filter(|_| self.query.filter.is_empty()).map(|it| it.max(1));
        PodLogOptions { since_s: since_ms.map(|ms| ms / 1000), tail, ..PodLogOptions::default() }
    }

    async fn read(
        &mut self,
        report: &InstanceReport,
        options: PodLogOptions,
    ) -> Result<(), KubeError> {
        let mut log = match with_timeout(self.kube.pod_log(&self.pod, options)).await {
            // The run has not started, or the Pod is gone.
            Err(error) if error.has_status(400) || error.has_status(404) => return Ok(()),
            log => log?,
        };
        // A request starts at a whole second, so it repeats lines.
        let resume_after_ns = self.position_ns;
        loop {
            let line = if options.follow {
                timeout(SILENCE_TIMEOUT, log.next_line()).await.unwrap_or(Ok(None))
            } else {
                with_timeout(log.next_line()).await
            };
            let Some(line) = line? else { return Ok(()) };
            if Some(line.at_ns) > resume_after_ns {
                self.position_ns = self.position_ns.max(Some(line.at_ns));
                let line = to_log_line(report, options.previous, &line);
                if self.query.matches(&mut self.levels, &line) {
                    self.send(LogEvent::Line(line)).await;
                }
            }
        }
    }

    async fn send(&self, event: LogEvent) {
        // The task ends once the receiver is dropped.
        let _ = self.events.send(event).await;
    }
}

fn is_running(report: &InstanceReport) -> bool {
    report.status.as_ref().is_some_and(|it| it.started_ms.is_some() && it.phase != Phase::Exited)
}

/// The store no longer has the id of an earlier run, so its lines get the serial 0.
pub(super) fn earlier_id(instance: &Instance) -> String {
    format!("{}-{}-0", instance.service, instance.slot)
}

fn to_log_line(report: &InstanceReport, is_previous: bool, line: &PodLogLine) -> LogLine {
    let (instance, at_us) = (&report.instance, line.at_ns / 1000);
    let is_earlier = match report.status.as_ref().and_then(|status| status.started_ms) {
        Some(started_ms) => is_previous && (is_running(report) || at_us / 1000 < started_ms),
        None => instance.previous_exit.is_some(),
    };
    let earlier_id = is_earlier.then(|| earlier_id(instance));
    let record = SegmentRecord {
        at_us,
        // The Pod API merges both streams.
        stream: LogStream::Stdout,
        continues: line.continues,
        instance: earlier_id.as_ref().unwrap_or(&instance.id),
        line: &line.text,
    };
    LogLine::new(&instance.service, instance.slot, &record, line.continued)
}
