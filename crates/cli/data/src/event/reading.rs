//! Reading events page by page.

use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use synod_api::{EventPage, EventParams, TimerParams};
use synod_operation::{FailureKind, kind_of};

use super::Event;
use crate::app_client::Asked;

/// How long the daemon waits for an event before it says that there is none. Then it is asked again.
const WAIT: &str = "20s";
/// How long a daemon that restarts is waited for, and how often to look.
const NEXT_DAEMON_MAX: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(100);

/// Which events to show.
#[derive(Debug, Default, Args)]
pub(super) struct Filter {
    /// Show only events of this type, such as order.paid or order.*
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,

    /// Show only events of this stream, such as order-7
    #[arg(long, value_name = "STREAM")]
    stream: Option<String>,
}

impl Filter {
    /// The first `limit` events after a position.
    pub(super) async fn after(
        &self,
        asked: &Asked,
        after: u64,
        limit: usize,
    ) -> Result<Vec<Event>> {
        let end = self.end(asked).await?;
        self.between(asked, after, end, limit).await
    }

    /// The last `limit` events.
    pub(super) async fn newest(&self, asked: &Asked, limit: usize) -> Result<Vec<Event>> {
        let end = self.end(asked).await?;
        // Those before the first one may be kept no longer.
        let params =
            EventParams { after: Some("start".into()), limit: Some(1), ..Default::default() };
        let begin = asked.api().list_events(&params).await?;
        let Some(first) = begin.events.into_iter().next().map(Event::from) else {
            return Ok(Vec::new());
        };
        let begin = first.columns()[0].parse::<u64>().map_or(0, |first| first.saturating_sub(1));
        let mut width = limit as u64;
        loop {
            // Few may fit, so more and more are looked at.
            let after = end.saturating_sub(width).max(begin);
            let mut events = self.between(asked, after, end, usize::MAX).await?;
            if events.len() >= limit || after == begin {
                return Ok(events.split_off(events.len().saturating_sub(limit)));
            }
            width = width.saturating_mul(16).max(1);
        }
    }

    /// The first `limit` events that are to come.
    pub(super) async fn later(&self, asked: &Asked, limit: usize) -> Result<Vec<Event>> {
        let mut events = Vec::new();
        let mut params = TimerParams { after: None, limit: Some(1000) };
        loop {
            let page = asked.api().list_timers(&params).await?;
            events
                .extend(page.events.into_iter().map(Event::from).filter(|event| self.is_of(event)));
            match page.next {
                Some(next) if events.len() < limit => params.after = Some(next),
                _ => break,
            }
        }
        events.truncate(limit);
        Ok(events)
    }

    /// Gives each event after a position, or from now on, to `see`. Ends with an error only.
    pub(super) async fn follow(
        &self,
        asked: &Asked,
        after: Option<u64>,
        mut see: impl FnMut(&Event) -> Result<()>,
    ) -> Result<()> {
        let mut after = match after {
            Some(after) => after,
            None => self.end(asked).await?,
        };
        let mut lost: Option<Instant> = None;
        loop {
            let page = match self.page(asked, &after.to_string(), Some(WAIT)).await {
                // The next daemon goes on where this one was.
                Err(error)
                    if kind_of(&error) == FailureKind::Unreachable
                        && lost.get_or_insert_with(Instant::now).elapsed() < NEXT_DAEMON_MAX =>
                {
                    tokio::time::sleep(LOOK).await;
                    continue;
                }
                page => page?,
            };
            lost = None;
            let events = page.events.into_iter().map(Event::from);
            events.filter(|event| self.fits(event)).try_for_each(|event| see(&event))?;
            after = page.position;
        }
    }

    /// The position of the newest event.
    async fn end(&self, asked: &Asked) -> Result<u64> {
        Ok(self.page(asked, "end", None).await?.position)
    }

    async fn between(
        &self,
        asked: &Asked,
        mut after: u64,
        end: u64,
        limit: usize,
    ) -> Result<Vec<Event>> {
        let mut events = Vec::new();
        while after < end && events.len() < limit {
            let page = self.page(asked, &after.to_string(), None).await?;
            events
                .extend(page.events.into_iter().map(Event::from).filter(|event| self.fits(event)));
            after = page.position;
        }
        events.truncate(limit);
        Ok(events)
    }

    async fn page(&self, asked: &Asked, after: &str, wait: Option<&str>) -> Result<EventPage> {
        let params = EventParams {
            after: Some(after.to_owned()),
            r#type: self.kind.clone(),
            wait: wait.map(str::to_owned),
            ..Default::default()
        };
        asked.api().list_events(&params).await
    }

    /// Whether an event is meant that the daemon was not asked for by its type.
    fn is_of(&self, event: &Event) -> bool {
        let is_kind = |kind: &String| match kind.strip_suffix('*') {
            Some(begin) => event.kind().starts_with(begin),
            None => event.kind() == *kind,
        };
        self.fits(event) && self.kind.as_ref().is_none_or(is_kind)
    }

    fn fits(&self, event: &Event) -> bool {
        self.stream.as_ref().is_none_or(|stream| *stream == event.stream())
    }
}
