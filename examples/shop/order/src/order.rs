//! An order, what can happen to it, and what a buyer sends to place one.

use serde::{Deserialize, Serialize};

/// The most of one good, and the most lines, in an order.
const QUANTITY_MAX: u64 = 1000;
const LINES_MAX: usize = 100;

/// What can happen to an order.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(tag = "type", content = "data")]
pub(crate) enum OrderEvent {
    /// A buyer wants it.
    #[serde(rename = "order.placed")]
    Placed { placed_ms: u64, lines: Vec<OrderLine>, total_cents: u64 },
    /// The goods are set aside.
    #[serde(rename = "order.reserved")]
    Reserved,
    /// The money is there.
    #[serde(rename = "order.paid")]
    Paid {
        #[serde(default)]
        payment: String,
    },
    /// The parcel is on its way. The good end.
    #[serde(rename = "order.shipped")]
    Shipped { tracking: String },
    /// The shop or the card said no, and everything is as before.
    #[serde(rename = "order.declined")]
    Declined { reason: String },
    /// It took too long, and everything is as before.
    #[serde(rename = "order.failed", alias = "order.stuck")]
    Failed { reason: String },
}

/// An order as the buyer sees it: what its events add up to.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Order {
    /// Its name, which is also that of its stream.
    pub(crate) id: String,
    pub(crate) placed_ms: u64,
    pub(crate) lines: Vec<OrderLine>,
    pub(crate) total_cents: u64,
    pub(crate) state: OrderState,
    /// Why it ended as it did, when it did not end well.
    pub(crate) reason: Option<String>,
    pub(crate) payment: Option<String>,
    pub(crate) tracking: Option<String>,
}

/// How far an order is: the last thing that happened to it.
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
    /// The order to which all this has happened.
    pub(crate) fn new(id: &str, events: impl IntoIterator<Item = OrderEvent>) -> Self {
        let mut order = Self { id: id.into(), ..Self::default() };
        events.into_iter().for_each(|event| order.apply(event));
        order
    }

    fn apply(&mut self, event: OrderEvent) {
        self.state = match event {
            OrderEvent::Placed { placed_ms, lines, total_cents } => {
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

/// What a buyer wants.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct OrderRequest {
    pub(crate) lines: Vec<OrderLine>,
    pub(crate) card: String,
    pub(crate) address: String,
}

/// So many of one good.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct OrderLine {
    pub(crate) sku: String,
    pub(crate) quantity: u64,
}

/// A good as stock lists it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct CatalogItem {
    sku: String,
    title: String,
    price_cents: u64,
    quantity: u64,
}

impl OrderRequest {
    /// Refuses what no shop would take.
    pub(crate) fn validate(&self) -> Result<(), String> {
        if self.lines.is_empty() || self.lines.len() > LINES_MAX {
            return Err(format!("an order has 1 to {LINES_MAX} lines"));
        }
        if self.lines.iter().any(|line| !(1..=QUANTITY_MAX).contains(&line.quantity)) {
            return Err(format!("order 1 to {QUANTITY_MAX} of a good"));
        }
        Ok(())
    }

    /// What it costs.
    pub(crate) fn total_cents(&self, goods: &[CatalogItem]) -> Result<u64, String> {
        let mut total: u64 = 0;
        for OrderLine { sku, quantity } in &self.lines {
            let good = goods.iter().find(|good| good.sku == *sku);
            let good = good.ok_or_else(|| format!("there is no {sku:?} in this shop"))?;
            let price = good.price_cents.checked_mul(*quantity);
            total = price.and_then(|price| total.checked_add(price)).ok_or("that is too much")?;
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
        assert_eq!(request(&[("yacht", 2)]).total_cents(&goods), Err("that is too much".into()));
    }

    #[test]
    fn validates_lines_and_quantities() {
        assert!(request(&[("mug", 1)]).validate().is_ok());
        for bad in [&[][..], &[("mug", 0)], &[("mug", QUANTITY_MAX + 1)], &[("mug", 1); 101]] {
            assert!(request(bad).validate().is_err());
        }
    }
}
