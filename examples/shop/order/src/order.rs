//! Orders, their events, and the request that places one.

use serde::{Deserialize, Serialize};

/// The maximum quantity of one order line.
const QUANTITY_MAX: u64 = 1000;
const LINES_MAX: usize = 100;

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(tag = "type", content = "data")]
pub(crate) enum OrderEvent {
    #[serde(rename = "order.placed")]
    Placed { placed_ms: u64, customer: Option<String>, lines: Vec<OrderLine>, total_cents: u64 },
    #[serde(rename = "order.reserved")]
    Reserved,
    #[serde(rename = "order.paid")]
    Paid {
        #[serde(default)]
        payment: String,
    },
    #[serde(rename = "order.shipped")]
    Shipped { tracking: String },
    /// A service refused a step, and the earlier steps were undone.
    #[serde(rename = "order.declined")]
    Declined { reason: String },
    /// The saga was undone for another reason, such as its deadline.
    #[serde(rename = "order.failed", alias = "order.stuck")]
    Failed { reason: String },
}

/// The state of an order, derived from its events.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Order {
    /// Also the name of the order's stream.
    pub(crate) id: String,
    pub(crate) placed_ms: u64,
    pub(crate) customer: Option<String>,
    pub(crate) lines: Vec<OrderLine>,
    pub(crate) total_cents: u64,
    pub(crate) state: OrderState,
    /// Set if the order was declined or has failed.
    pub(crate) reason: Option<String>,
    pub(crate) payment: Option<String>,
    pub(crate) tracking: Option<String>,
}

/// The kind of an order's latest event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum OrderState {
    #[default]
    Placed,
    Reserved,
    Paid,
    Shipped,
    Declined,
    Failed,
}

impl Order {
    /// Builds an order by replaying its events.
    pub(crate) fn new(id: &str, events: impl IntoIterator<Item = OrderEvent>) -> Self {
        let mut order = Self { id: id.into(), ..Self::default() };
        events.into_iter().for_each(|event| order.apply(event));
        order
    }

    fn apply(&mut self, event: OrderEvent) {
        self.state = match event {
            OrderEvent::Placed { placed_ms, customer, lines, total_cents } => {
                self.customer = customer;
                (self.placed_ms, self.lines, self.total_cents) = (placed_ms, lines, total_cents);
                OrderState::Placed
            }
            OrderEvent::Reserved => OrderState::Reserved,
            OrderEvent::Paid { payment } => {
                self.payment = Some(payment);
                OrderState::Paid
            }
            OrderEvent::Shipped { tracking } => {
                self.tracking = Some(tracking);
                OrderState::Shipped
            }
            OrderEvent::Declined { reason } => self.end_with_reason(OrderState::Declined, reason),
            OrderEvent::Failed { reason } => self.end_with_reason(OrderState::Failed, reason),
        };
    }

    fn end_with_reason(&mut self, state: OrderState, reason: String) -> OrderState {
        self.reason = Some(reason);
        state
    }
}

/// The body of `POST /api/orders`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct OrderRequest {
    pub(crate) lines: Vec<OrderLine>,
    pub(crate) card: String,
    pub(crate) address: String,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct OrderLine {
    pub(crate) sku: String,
    pub(crate) quantity: u64,
}

/// A good as the stock service lists it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct CatalogItem {
    sku: String,
    title: String,
    price_cents: u64,
    quantity: u64,
}

impl OrderRequest {
    pub(crate) fn validate(&self) -> Result<(), String> {
        if self.lines.is_empty() || self.lines.len() > LINES_MAX {
            return Err(format!("an order must have 1 to {LINES_MAX} lines"));
        }
        if self.lines.iter().any(|line| !(1..=QUANTITY_MAX).contains(&line.quantity)) {
            return Err(format!("each quantity must be 1 to {QUANTITY_MAX}"));
        }
        Ok(())
    }

    pub(crate) fn total_cents(&self, goods: &[CatalogItem]) -> Result<u64, String> {
        let mut total: u64 = 0;
        for OrderLine { sku, quantity } in &self.lines {
            let good = goods.iter().find(|good| good.sku == *sku);
            let good = good.ok_or_else(|| format!("there is no {sku:?} in this shop"))?;
            let price = good.price_cents.checked_mul(*quantity);
            total =
                price.and_then(|price| total.checked_add(price)).ok_or("the total is too large")?;
        }
        Ok(total)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(lines: &[(&str, u64)]) -> OrderRequest {
        let line = |&(sku, quantity): &(&str, u64)| OrderLine { sku: sku.into(), quantity };
        let lines = lines.iter().map(line).collect();
        OrderRequest { lines, card: "4242424242424242".into(), address: "1 Main Street".into() }
    }

    #[test]
    fn replays_stored_events() {
        let stored = r#"[
            {"specversion": "1.0", "id": "a", "source": "/shop/order", "type": "order.placed", "revision": "1",
             "data": {"placed_ms": 5, "lines": [{"sku": "tea", "quantity": 2}], "total_cents": 1780}},
            {"specversion": "1.0", "id": "b", "source": "/shop/order", "type": "order.reserved"},
            {"specversion": "1.0", "id": "b", "source": "/shop/order", "type": "order.paid", "data": {"paid_by": "next"}},
            {"specversion": "1.0", "id": "c", "source": "/shop/order", "type": "order.declined",
             "data": {"reason": "no money"}}
        ]"#;
        let order = Order::new("order-7", serde_json::from_str::<Vec<OrderEvent>>(stored).unwrap());
        assert_eq!(order.state, OrderState::Declined);
        assert_eq!((order.total_cents, order.reason.as_deref()), (1780, Some("no money")));
    }

    #[test]
    fn total_sums_lines() {
        let good = |sku: &str, price_cents| CatalogItem {
            sku: sku.into(),
            title: sku.into(),
            price_cents,
            quantity: 1,
        };
        let goods = [good("mug", 1450), good("tea", 890), good("yacht", u64::MAX)];
        assert_eq!(request(&[("mug", 2), ("tea", 1)]).total_cents(&goods), Ok(3790));
        assert!(request(&[("hat", 1)]).total_cents(&goods).unwrap_err().contains("\"hat\""));
        assert_eq!(
            request(&[("yacht", 2)]).total_cents(&goods),
            Err("the total is too large".into())
        );
    }

    #[test]
    fn validates_lines_and_quantities() {
        assert!(request(&[("mug", 1)]).validate().is_ok());
        for bad in [&[][..], &[("mug", 0)], &[("mug", QUANTITY_MAX + 1)], &[("mug", 1); 101]] {
            assert!(request(bad).validate().is_err());
        }
    }
}
