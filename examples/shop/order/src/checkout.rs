//! The course of an order is the saga `checkout` of the manifest: reserve, pay, ship. What it did becomes events of the
//! order's stream.

use http::{HeaderValue, Method};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use shop_chassis::{CallError, JsonClient, StreamClient};

use crate::order::{Order, OrderEvent, OrderRequest};

/// Synod, which has the sagas and the streams of all orders.
#[derive(Clone)]
pub(crate) struct CheckoutClient(pub(crate) JsonClient);

/// What the saga is given. Each service finds in it what it needs.
#[derive(Deserialize, Serialize)]
pub(crate) struct CheckoutInput {
    pub(crate) total_cents: u64,
    #[serde(flatten)]
    pub(crate) request: OrderRequest,
}

/// A saga as Synod shows it.
#[derive(Deserialize)]
pub(crate) struct CheckoutSaga {
    id: String,
    begun_ms: u64,
    state: String,
    why: Option<String>,
    input: CheckoutInput,
    steps: Vec<CheckoutStep>,
}

#[derive(Deserialize)]
struct CheckoutStep {
    name: String,
    state: String,
    #[serde(default)]
    answer: Value,
    reason: Option<String>,
}

impl CheckoutClient {
    /// Has an order go its course, and waits a while for its end. The same key is the same order.
    pub(crate) async fn place(
        &self,
        key: Option<&HeaderValue>,
        input: &CheckoutInput,
    ) -> Result<Order, CallError> {
        let client = self.0.with_idempotency_key(key);
        let saga = client.call(Method::POST, "/v1/sagas/checkout?wait=10s", input).await?;
        self.record(saga).await
    }

    /// Keeps what a saga did in the order's stream, once however often it is told.
    pub(crate) async fn record(&self, saga: CheckoutSaga) -> Result<Order, CallError> {
        let id = saga.id.strip_prefix("checkout.").unwrap_or(&saga.id).to_owned();
        let events = saga.events().into_iter().zip(1..);
        let events: Vec<_> = events.map(|(event, nth)| (format!("{id}-{nth}"), event)).collect();
        StreamClient(self.0.clone()).append(&id, None, &events).await?;
        Ok(Order::new(&id, events.into_iter().map(|(_, event)| event)))
    }

    /// The order that the events of a stream add up to. `None` when there are none.
    pub(crate) async fn load(&self, id: &str) -> Result<Option<Order>, CallError> {
        let events: Vec<OrderEvent> = StreamClient(self.0.clone()).read(id, 0).await?;
        Ok((!events.is_empty()).then(|| Order::new(id, events)))
    }
}

impl CheckoutSaga {
    /// What became of the order. While it is under way nothing but that it was placed is certain.
    fn events(self) -> Vec<OrderEvent> {
        let CheckoutInput { total_cents, request: OrderRequest { lines, .. } } = self.input;
        let mut events = vec![OrderEvent::Placed { placed_ms: self.begun_ms, lines, total_cents }];
        let text =
            |response: &Value, key: &str| response[key].as_str().unwrap_or_default().to_owned();
        match &*self.state {
            // Somebody may have had a step skipped.
            "done" => {
                let done = self.steps.iter().filter(|step| step.state == "done");
                events.extend(done.filter_map(|step| match &*step.name {
                    "reserve" => Some(OrderEvent::Reserved),
                    "pay" => Some(OrderEvent::Paid { payment: text(&step.answer, "id") }),
                    "ship" => Some(OrderEvent::Shipped { tracking: text(&step.answer, "id") }),
                    _ => None,
                }));
            }
            "undone" => {
                // One that was undone has a reason only if it was refused after an attempt without an answer.
                let is_refused = |step: &CheckoutStep| matches!(&*step.state, "refused" | "undone");
                let refused =
                    self.steps.into_iter().find(|step| is_refused(step) && step.reason.is_some());
                events.push(match refused.and_then(|step| step.reason) {
                    // `answered 402: the card was declined`
                    Some(reason) => OrderEvent::Declined {
                        reason: reason
                            .split_once(": ")
                            .map_or(&*reason, |(_, message)| message)
                            .into(),
                    },
                    None => OrderEvent::Failed { reason: self.why.unwrap_or_default() },
                });
            }
            _ => {}
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::order::OrderState;

    fn order(state: &str, steps: &Value) -> Order {
        let input = json!({
            "total_cents": 890, "card": "4242424242424242", "address": "1 Main Street",
            "lines": [{ "sku": "tea", "quantity": 1 }],
        });
        let saga = json!({
            "id": "checkout.7", "begun_ms": 5, "state": state, "why": "late", "input": input, "steps": steps,
        });
        Order::new("7", serde_json::from_value::<CheckoutSaga>(saga).unwrap().events())
    }

    #[test]
    fn builds_order_from_saga() {
        let done = order(
            "done",
            &json!([
                { "name": "reserve", "state": "done" },
                { "name": "pay", "state": "done", "answer": { "id": "P1" } },
                { "name": "ship", "state": "done", "answer": { "id": "SY1", "days": 2 } },
            ]),
        );
        assert_eq!((done.state, done.total_cents), (OrderState::Shipped, 890));
        assert_eq!((done.payment.as_deref(), done.tracking.as_deref()), (Some("P1"), Some("SY1")));
        let running = order("running", &json!([{ "name": "reserve", "state": "done" }]));
        assert_eq!(running.state, OrderState::Placed);
    }

    #[test]
    fn undone_order_has_reason() {
        let pay = json!({ "name": "pay", "state": "refused", "reason": "answered 402: no money" });
        let declined = order("undone", &json!([{ "name": "reserve", "state": "undone" }, pay]));
        assert_eq!(
            (declined.state, declined.reason.as_deref()),
            (OrderState::Declined, Some("no money"))
        );
        let pay = json!({ "name": "pay", "state": "undone", "reason": "answered 402: no money" });
        let again = order("undone", &json!([{ "name": "reserve", "state": "undone" }, pay]));
        assert_eq!(again.state, OrderState::Declined);
        let failed = order("undone", &json!([{ "name": "reserve", "state": "undone" }]));
        assert_eq!((failed.state, failed.reason.as_deref()), (OrderState::Failed, Some("late")));
    }
}
