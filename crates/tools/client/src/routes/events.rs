//! An app's events and timers.

use http::Method;
use serde::Serialize;
use synod_api::{CancelTimerParams, EventPage, EventParams, PublishResult, TimerPage, TimerParams};

use super::{AppClient, ResponseFuture, discard, with_query};

impl<'a> AppClient<'a> {
    pub fn list_events(self, params: &EventParams) -> ResponseFuture<'a, EventPage> {
        let path = with_query(&self.path("/events"), params);
        self.client.fetch(path)
    }

    /// Publishes one structured CloudEvent, or an array of them.
    pub fn publish_events(self, events: &impl Serialize) -> ResponseFuture<'a, PublishResult> {
        self.client.with_body(Method::POST, self.path("/events"), events)
    }

    pub fn clear_events(self) -> ResponseFuture<'a, ()> {
        discard(self.client.without_body(Method::DELETE, self.path("/events")))
    }

    pub fn list_timers(self, params: &TimerParams) -> ResponseFuture<'a, TimerPage> {
        let path = with_query(&self.path("/timers"), params);
        self.client.fetch(path)
    }

    pub fn cancel_timer(self, params: &CancelTimerParams) -> ResponseFuture<'a, ()> {
        let path = with_query(&self.path("/timers"), params);
        discard(self.client.without_body(Method::DELETE, path))
    }
}
