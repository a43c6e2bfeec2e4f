//! An app's subscriptions, dead letters and read models.

use http::Method;
use serde_json::Value;
use synod_api::{
    DeadLetterAction, DeadLetterDecision, DeadLetterList, DeadLetterParams, ProjectionChange,
    SkipRequest, SubscriptionList, SubscriptionMove,
};
use synod_events::{ProjectionStatus, SeekResult, SkippedEvent, SubscriptionStatus};

use super::{AppClient, ResponseFuture, discard, with_query};
use crate::percent_encode;

impl<'a> AppClient<'a> {
    pub fn list_subscriptions(self) -> ResponseFuture<'a, SubscriptionList> {
        self.client.fetch(self.path("/subscriptions"))
    }

    pub fn list_subscriptions_json(self) -> ResponseFuture<'a, Value> {
        self.client.fetch(self.path("/subscriptions"))
    }

    pub fn show_subscription(self, name: &str) -> ResponseFuture<'a, SubscriptionStatus> {
        let path = self.path(&format!("/subscriptions/{}", percent_encode(name)));
        self.client.fetch(path)
    }

    pub fn show_subscription_json(self, name: &str) -> ResponseFuture<'a, Value> {
        let path = self.path(&format!("/subscriptions/{}", percent_encode(name)));
        self.client.fetch(path)
    }

    pub fn move_subscription(
        self,
        name: &str,
        to: &SubscriptionMove,
    ) -> ResponseFuture<'a, SeekResult> {
        let path = self.path(&format!("/subscriptions/{}/position", percent_encode(name)));
        self.client.with_body(Method::POST, path, to)
    }

    pub fn skip_event(self, name: &str, event: &SkipRequest) -> ResponseFuture<'a, SkippedEvent> {
        let path = self.path(&format!("/subscriptions/{}/skip", percent_encode(name)));
        self.client.with_body(Method::POST, path, event)
    }

    pub fn list_dead_letters(self, name: &str, after: u64) -> ResponseFuture<'a, DeadLetterList> {
        let path = with_query(
            &self.path(&format!("/subscriptions/{}/dead", percent_encode(name))),
            &DeadLetterParams { after, limit: None },
        );
        self.client.fetch(path)
    }

    pub fn decide_dead_letter(
        self,
        name: &str,
        position: u64,
        action: DeadLetterAction,
    ) -> ResponseFuture<'a, ()> {
        let path = self.path(&format!("/subscriptions/{}/dead/{position}", percent_encode(name)));
        discard(self.client.with_body(Method::POST, path, &DeadLetterDecision { action }))
    }

    pub fn list_projections(self) -> ResponseFuture<'a, Vec<ProjectionStatus>> {
        self.client.fetch(self.path("/projections"))
    }

    pub fn rebuild_projection(self, service: &str) -> ResponseFuture<'a, ProjectionChange> {
        let path = self.path(&format!("/projections/{}/rebuild", percent_encode(service)));
        self.client.without_body(Method::POST, path)
    }

    pub fn abort_rebuild(self, service: &str) -> ResponseFuture<'a, ProjectionChange> {
        let path = self.path(&format!("/projections/{}/abort", percent_encode(service)));
        self.client.without_body(Method::POST, path)
    }

    pub fn prune_projection(self, service: &str) -> ResponseFuture<'a, ProjectionChange> {
        let path = self.path(&format!("/projections/{}/prune", percent_encode(service)));
        self.client.without_body(Method::POST, path)
    }
}
