//! Runs an order through the manifest's `checkout` saga (reserve, pay, ship), and records the
//! outcome in the order's stream.

use http::{HeaderValue, Method};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use shop_chassis::{CallError, JsonClient, StreamClient};

use crate::order::{Order, OrderEvent, OrderRequest};

/// A client for the checkout sagas and order streams in Synod.
#[derive(Clone)]
pub(crate) struct CheckoutClient(pub(crate) JsonClient);

/// The saga's input. Each service reads the fields that it needs.
#[derive(Deserialize, Serialize)]
pub(crate) struct CheckoutInput {
    pub(crate) customer: Option<String>,
    pub(crate) total_cents: u64,
    #[serde(flatten)]
    pub(crate) request: OrderRequest,
}

/// A saga as Synod's API returns it.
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
    /// Starts the saga, and waits up to 10 seconds for it to end. The same key yields the same
    /// order.
    pub(crate) async fn place(
        &self,
        key: Option<&HeaderValue>,
        input: &CheckoutInput,
    ) -> Result<Order, CallError> {
        let client = self.0.with_idempotency_key(key);
        let saga = client.call(Method::POST, "/v1/sagas/checkout?wait=10s", input).await?;
        self.record(saga).await
    }

    /// Appends the saga's outcome to the order's stream. Idempotent.
    pub(crate) async fn record(&self, saga: CheckoutSaga) -> Result<Order, CallError> {
        let id = saga.id.strip_prefix("checkout.").unwrap_or(&saga.id).to_owned();
        let events = saga.events().into_iter().zip(1..);
        let events: Vec<_> = events.map(|(event, nth)| (format!("{id}-{nth}"), event)).collect();
        StreamClient(self.0.clone()).append(&id, None, &events).await?;
        Ok(Order::new(&id, events.into_iter().map(|(_, event)| event)))
    }

    /// Rebuilds an order from its stream. Returns `None` if the stream is empty.
    pub(crate) async fn load(&self, id: &str) -> Result<Option<Order>, CallError> {
        let events: Vec<OrderEvent> = StreamClient(self.0.clone()).read(id, 0).await?;
        Ok((!events.is_empty()).then(|| Order::new(id, events)))
    }
}

impl CheckoutSaga {
    /// Converts the saga to order events. A running saga only yields `Placed`, because its steps
    /// may still be undone.
    fn events(self) -> Vec<OrderEvent> {
        let CheckoutInput { customer, total_cents, request: OrderRequest { lines, .. } } =
            self.input;
        let mut events =
            vec![OrderEvent::Placed { placed_ms: self.begun_ms, customer, lines, total_cents }];
        let text =
            |response: &Value, key: &str| response[key].as_str().unwrap_or_default().to_owned();
        match &*self.state {
            // An operator may have skipped a step.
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
                // An undone step has a reason only if it was refused after an attempt with an
                // unknown outcome.
                let is_refused = |step: &CheckoutStep| matches!(&*step.state, "refused" | "undone");
                let refused =
                    self.steps.into_iter().find(|step| is_refused(step) && step.reason.is_some());
                events.push(match refused.and_then(|step| step.reason) {
                    // The reason looks like `answered 402: the card was declined`.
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
