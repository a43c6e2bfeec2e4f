//! Reads and filters events, page by page.

use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use synod_api::{EventPage, EventParams, TimerParams};
use synod_operation::{FailureKind, kind_of};

use super::EventView;
use crate::target_app::TargetApp;

const LONG_POLL_TIMEOUT: &str = "20s";
/// The time to wait for a restarting daemon.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);

/// The flags that select events.
#[derive(Debug, Default, Args)]
pub(super) struct EventFilterArgs {
    /// Show only events of this type, such as order.paid or order.*
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,

    /// Show only events of this stream, such as order-7
    #[arg(long, value_name = "STREAM")]
    stream: Option<String>,
}

impl EventFilterArgs {
    /// Returns the first `limit` events after a position.
    pub(super) async fn list_after(
        &self,
        target: &TargetApp,
        after: u64,
        limit: usize,
    ) -> Result<Vec<EventView>> {
        let end = self.last_position(target).await?;
        self.list_between(target, after, end, limit).await
    }

    /// Returns the last `limit` events.
    pub(super) async fn list_newest(
        &self,
        target: &TargetApp,
        limit: usize,
    ) -> Result<Vec<EventView>> {
        let end = self.last_position(target).await?;
        // Find the oldest retained event, since earlier ones may have been deleted.
        let params =
            EventParams { after: Some("start".into()), limit: Some(1), ..Default::default() };
        let start = target.api().list_events(&params).await?;
        let Some(first) = start.events.into_iter().next().map(EventView::from) else {
            return Ok(Vec::new());
        };
        let start = first.columns()[0].parse::<u64>().map_or(0, |first| first.saturating_sub(1));
        let mut window = limit as u64;
        loop {
            // Widen the window until enough events match.
            let after = end.saturating_sub(window).max(start);
            let mut events = self.list_between(target, after, end, usize::MAX).await?;
            if events.len() >= limit || after == start {
                return Ok(events.split_off(events.len().saturating_sub(limit)));
            }
            window = window.saturating_mul(16).max(1);
        }
    }

    /// Returns the first `limit` scheduled events.
    pub(super) async fn list_scheduled(
        &self,
        target: &TargetApp,
        limit: usize,
    ) -> Result<Vec<EventView>> {
        let mut events = Vec::new();
        let mut params = TimerParams { after: None, limit: Some(1000) };
        loop {
            let page = target.api().list_timers(&params).await?;
            events.extend(
                page.events.into_iter().map(EventView::from).filter(|event| self.matches(event)),
            );
            match page.next {
                Some(next) if events.len() < limit => params.after = Some(next),
                _ => break,
            }
        }
        events.truncate(limit);
        Ok(events)
    }

    /// Calls `on_event` for each event after a position, or from now on. Returns only on error.
    pub(super) async fn follow(
        &self,
        target: &TargetApp,
        after: Option<u64>,
        mut on_event: impl FnMut(&EventView) -> Result<()>,
    ) -> Result<()> {
        let mut after = match after {
            Some(after) => after,
            None => self.last_position(target).await?,
        };
        let mut unreachable_since: Option<Instant> = None;
        loop {
            let page =
                match self.fetch_page(target, &after.to_string(), Some(LONG_POLL_TIMEOUT)).await {
                    // Resume at the same position after a daemon restart.
                    Err(error)
                        if kind_of(&error) == FailureKind::Unreachable
                            && unreachable_since.get_or_insert_with(Instant::now).elapsed()
                                < RECONNECT_TIMEOUT =>
                    {
                        tokio::time::sleep(RECONNECT_INTERVAL).await;
                        continue;
                    }
                    page => page?,
                };
            unreachable_since = None;
            let events = page.events.into_iter().map(EventView::from);
            events
                .filter(|event| self.matches_stream(event))
                .try_for_each(|event| on_event(&event))?;
            after = page.position;
        }
    }

    async fn last_position(&self, target: &TargetApp) -> Result<u64> {
        Ok(self.fetch_page(target, "end", None).await?.position)
    }

    async fn list_between(
        &self,
        target: &TargetApp,
        mut after: u64,
        end: u64,
        limit: usize,
    ) -> Result<Vec<EventView>> {
        let mut events = Vec::new();
        while after < end && events.len() < limit {
            let page = self.fetch_page(target, &after.to_string(), None).await?;
            events.extend(
                page.events
                    .into_iter()
                    .map(EventView::from)
                    .filter(|event| self.matches_stream(event)),
            );
            after = page.position;
        }
        events.truncate(limit);
        Ok(events)
    }

    async fn fetch_page(
        &self,
        target: &TargetApp,
        after: &str,
        wait: Option<&str>,
    ) -> Result<EventPage> {
        let params = EventParams {
            after: Some(after.to_owned()),
            r#type: self.kind.clone(),
            wait: wait.map(str::to_owned),
            ..Default::default()
        };
        target.api().list_events(&params).await
    }

    /// Checks both stream and type, for results that the daemon has not filtered by type.
    fn matches(&self, event: &EventView) -> bool {
        let matches_type = |kind: &String| match kind.strip_suffix('*') {
            Some(prefix) => event.event_type().starts_with(prefix),
            None => event.event_type() == *kind,
        };
        self.matches_stream(event) && self.kind.as_ref().is_none_or(matches_type)
    }

    fn matches_stream(&self, event: &EventView) -> bool {
        self.stream.as_ref().is_none_or(|stream| *stream == event.stream())
    }
}
