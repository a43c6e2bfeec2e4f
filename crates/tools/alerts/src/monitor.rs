//! The daemon's alert loop.

use std::time::{Duration, Instant};

use synod_base::Backoff;
use synod_datadir::DataDir;
use synod_diagnose::why::diagnose_app;
use synod_sys::clock::now_ms;
use synod_task::BoxFuture;
use synod_telemetry::{Telemetry, TimelineEvent};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::alert::{Alert, AlertId, describe};
use crate::conditions::Conditions;
use crate::settings::AlertSettings;
use crate::state::AlertState;
use crate::tracker::Tracker;

const POLL_INTERVAL_MAX: Duration = Duration::from_secs(10);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// Alertmanager resolves an alert that its sender does not repeat.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(8);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

pub struct AlertMonitor {
    settings: AlertSettings,
    data_dir: DataDir,
    telemetry: Telemetry,
    state: AlertState,
    /// The state that this daemon last saved. The first poll always saves, to reserve disk space.
    saved: Option<AlertState>,
    is_sender: Option<watch::Receiver<bool>>,
    /// Recent notifications that another server should have sent.
    withheld: Vec<(Instant, Alert)>,
}

impl AlertMonitor {
    #[must_use]
    pub fn new(settings: AlertSettings, data_dir: DataDir, telemetry: Telemetry) -> Self {
        let state = AlertState::load(&data_dir)
            .inspect_err(|error| tracing::warn!("{error:#}; firing alerts will be sent again"))
            .unwrap_or_default();
        Self {
            settings,
            data_dir,
            telemetry,
            state,
            saved: None,
            is_sender: None,
            withheld: Vec::new(),
        }
    }

    /// Withholds notifications while `is_sender` is false. The monitor still tracks the alerts. When
    /// it takes over, it repeats only the recent notifications, which the last sender may have missed.
    #[must_use]
    pub fn sending_while(self, is_sender: watch::Receiver<bool>) -> Self {
        Self { is_sender: Some(is_sender), ..self }
    }

    /// Polls and notifies until the future is dropped.
    pub fn run(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (delay, start) = (self.settings.delay, Instant::now());
            let mut conditions = Conditions::new(&self.data_dir, delay);
            let mut tracker = Tracker::new(delay);
            let (mut failures, mut retry_at, mut repeat_at) = (0, start, start);
            loop {
                // Disk space and request counters have no change notifications.
                sleep((delay / 6).min(POLL_INTERVAL_MAX)).await;
                let observation = conditions.observe(start.elapsed()).await;
                for id in tracker.changes(&self.state.firing, &observation, start.elapsed()) {
                    self.start_or_end(&id, &observation.present).await;
                }
                let is_idle = self.state.unsent.is_empty();
                if self.settings.webhook.is_alertmanager() && is_idle && Instant::now() >= repeat_at
                {
                    self.state.unsent.extend(self.state.firing.iter().cloned());
                    repeat_at = Instant::now() + REPEAT_INTERVAL;
                }
                self.save();
                if Instant::now() < retry_at {
                    continue;
                }
                self.send_queued().await;
                if self.state.unsent.is_empty() {
                    failures = 0;
                } else {
                    retry_at = Instant::now() + RETRY.delay(failures);
                    failures += 1;
                }
            }
        })
    }

    /// Resolves the alerts of apps, for a daemon that exits with none left.
    pub fn resolve_apps(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            for alert in self.state.firing.clone().into_iter().filter(|it| it.id.app.is_some()) {
                self.record(alert.resolved(now_ms()));
            }
            self.save();
            // The next daemon sends what remains.
            let _ = timeout(SHUTDOWN_TIMEOUT, self.send_queued()).await;
        })
    }

    async fn start_or_end(&mut self, id: &AlertId, present: &[Alert]) {
        let find = |alerts: &[Alert]| alerts.iter().find(|alert| alert.id == *id).cloned();
        if let Some(alert) = find(&self.state.firing) {
            self.record(alert.resolved(now_ms()));
        } else if let Some(alert) = find(present) {
            let description = self.diagnose(id).await.unwrap_or(alert.description);
            self.record(Alert { description, ..alert });
        }
    }

    /// Runs `synod why` for the alert's service, on a blocking thread because it reads log files.
    async fn diagnose(&self, id: &AlertId) -> Option<String> {
        let (app, service) = (id.app.clone()?, id.service()?.to_owned());
        let client = self.data_dir.client();
        let reader = self.data_dir.log_reader(|_| {});
        let causes = async move {
            timeout(DIAGNOSIS_TIMEOUT, diagnose_app(&client, &reader, &app, Some(&service))).await
        };
        let runtime = tokio::runtime::Handle::current();
        match tokio::task::spawn_blocking(move || runtime.block_on(causes)).await {
            Ok(Ok(Ok(causes))) => causes.first().map(describe),
            _ => None,
        }
    }

    fn record(&mut self, alert: Alert) {
        let (name, summary) = (alert.id.kind.name(), &alert.summary);
        match alert.ended_ms {
            None => self.add_event(&alert.id, "alert", format!("{name}: {summary}")),
            Some(_) => self.add_event(&alert.id, "alert-over", format!("resolved: {summary}")),
        }
        self.state.record(alert);
    }

    fn add_event(&self, id: &AlertId, kind: &str, text: String) {
        self.telemetry.record_event(TimelineEvent {
            at_us: now_ms() * 1000,
            app: id.app.clone(),
            service: id.service().map(Into::into),
            kind: kind.into(),
            text,
            ..TimelineEvent::default()
        });
    }

    /// Sends the notifications in order, until one needs a retry.
    async fn send_queued(&mut self) {
        const HANDOVER_WINDOW: Duration = Duration::from_secs(30);
        self.withheld.retain(|(at, _)| at.elapsed() < HANDOVER_WINDOW);
        if self.is_sender.as_ref().is_some_and(|is_sender| !*is_sender.borrow()) {
            self.withheld.extend(self.state.unsent.drain(..).map(|alert| (Instant::now(), alert)));
            return;
        }
        for (_, alert) in self.withheld.drain(..).rev() {
            self.state.unsent.push_front(alert);
        }
        while let Some(alert) = self.state.unsent.front() {
            let error = self.settings.webhook.send(alert).await.err();
            let needs_retry = error.as_ref().is_some_and(|error| !error.is_permanent);
            let error = error.map(|error| error.reason);
            if let Some(reason) = &error
                && (!needs_retry || error != self.state.error)
            {
                let next = if needs_retry { "retrying" } else { "dropped it" };
                let text = format!("failed to send {}: {reason}; {next}", alert.id.kind.name());
                tracing::warn!("{text}");
                self.add_event(&alert.id, "alert-unsent", text);
            }
            self.state.error = error;
            if needs_retry {
                return self.save();
            }
            self.state.unsent.pop_front();
            self.save();
        }
    }

    /// A failure is retried at the next poll. It must not stop alerts, which report a full disk.
    fn save(&mut self) {
        if self.saved.as_ref() != Some(&self.state) {
            match self.state.save(&self.data_dir) {
                Ok(()) => self.saved = Some(self.state.clone()),
                Err(error) => tracing::warn!(%error, "failed to save the alerts"),
            }
        }
    }
}
