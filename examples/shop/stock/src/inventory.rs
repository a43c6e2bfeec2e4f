//! The inventory's state and rules, without I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The available goods, and each saga's reservation.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    /// The number of events applied.
    pub(crate) revision: usize,
    /// By stock-keeping unit.
    pub(crate) goods: BTreeMap<String, StockItem>,
    /// Reservations by saga id. A released reservation stays as an empty entry, which blocks a late
    /// request.
    reservations: BTreeMap<String, Vec<ReservationLine>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(tag = "type", content = "data")]
pub(crate) enum StockEvent {
    #[serde(rename = "stock.set")]
    Set { sku: String, good: StockItem },
    #[serde(rename = "stock.reserved")]
    Reserved { saga: String, lines: Vec<ReservationLine> },
    #[serde(rename = "stock.released")]
    Released { saga: String },
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct StockItem {
    pub(crate) title: String,
    pub(crate) quantity: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct ReservationLine {
    sku: String,
    quantity: u64,
}

impl Inventory {
    /// Returns the event that reserves all lines, or `None` if the saga already has its
    /// reservation. Fails if any line is unavailable.
    pub(crate) fn reserve(
        &self,
        saga: &str,
        lines: &[ReservationLine],
    ) -> Result<Option<StockEvent>, String> {
        match self.reservations.get(saga) {
            None => {}
            Some(reserved_lines) if reserved_lines.is_empty() => {
                return Err("the reservation was already undone".into());
            }
            Some(_) => return Ok(None),
        }
        let mut requested = BTreeMap::<_, u64>::new();
        for ReservationLine { sku, quantity } in lines {
            let good = self.goods.get(sku);
            let good = good.ok_or_else(|| format!("there is no {sku:?} in this shop"))?;
            let sum = requested.entry(sku).or_default();
            *sum = sum.saturating_add(*quantity);
            match (good.quantity, &good.title) {
                (left, _) if left >= *sum => {}
                (0, title) => return Err(format!("{title} is sold out")),
                (left, title) => return Err(format!("only {left} of {title} left")),
            }
        }
        Ok(Some(StockEvent::Reserved { saga: saga.into(), lines: lines.into() }))
    }

    /// Returns the event that releases a saga's reservation, unless it was already released.
    /// Releasing a missing reservation prevents it from being made later.
    pub(crate) fn release(&self, saga: &str) -> Option<StockEvent> {
        let is_released = self.reservations.get(saga).is_some_and(Vec::is_empty);
        (!is_released).then(|| StockEvent::Released { saga: saga.into() })
    }

    pub(crate) fn apply(&mut self, event: StockEvent) {
        self.revision += 1;
        match event {
            StockEvent::Set { sku, good } => drop(self.goods.insert(sku, good)),
            StockEvent::Reserved { saga, lines } => {
                self.adjust_quantities(&lines, u64::saturating_sub);
                self.reservations.insert(saga, lines);
            }
            StockEvent::Released { saga } => {
                let lines = self.reservations.insert(saga, Vec::new()).unwrap_or_default();
                self.adjust_quantities(&lines, u64::saturating_add);
            }
        }
    }

    fn adjust_quantities(&mut self, lines: &[ReservationLine], change: fn(u64, u64) -> u64) {
        for ReservationLine { sku, quantity } in lines {
            if let Some(good) = self.goods.get_mut(sku) {
                good.quantity = change(good.quantity, *quantity);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_inventory() -> Inventory {
        let mut inventory = Inventory::default();
        for (sku, quantity) in [("mug", 3), ("tea", 5)] {
            let good = StockItem { title: sku.into(), quantity };
            inventory.apply(StockEvent::Set { sku: sku.into(), good });
        }
        inventory
    }

    fn lines(lines: &[(&str, u64)]) -> Vec<ReservationLine> {
        lines.iter().map(|&(sku, quantity)| ReservationLine { sku: sku.into(), quantity }).collect()
    }

    fn quantities(inventory: &Inventory) -> Vec<u64> {
        inventory.goods.values().map(|good| good.quantity).collect()
    }

    #[test]
    fn reserves_all_lines_or_none() {
        let mut inventory = sample_inventory();
        let too_many = inventory.reserve("a", &lines(&[("tea", 1), ("mug", 4)]));
        assert_eq!(too_many, Err("only 3 of mug left".into()));
        let taken = inventory.reserve("a", &lines(&[("tea", 1), ("mug", 2), ("mug", 1)])).unwrap();
        inventory.apply(taken.unwrap());
        assert_eq!(quantities(&inventory), [0, 4]);
        assert_eq!(inventory.reserve("b", &lines(&[("mug", 1)])), Err("mug is sold out".into()));
        assert!(inventory.reserve("b", &lines(&[("tea", 3), ("tea", 2)])).is_err(), "lines add up");
        let unknown = inventory.reserve("b", &lines(&[("hat", 1)]));
        assert_eq!(unknown, Err("there is no \"hat\" in this shop".into()));
    }

    #[test]
    fn reserve_and_release_are_idempotent() {
        let mut inventory = sample_inventory();
        let tea = lines(&[("tea", 2)]);
        inventory.apply(inventory.reserve("a", &tea).unwrap().unwrap());
        assert_eq!(inventory.reserve("a", &tea), Ok(None));
        assert_eq!(quantities(&inventory), [3, 3]);
        inventory.apply(inventory.release("a").unwrap());
        assert_eq!((inventory.release("a"), quantities(&inventory)), (None, vec![3, 5]));
    }

    #[test]
    fn rejects_reservation_after_release() {
        let mut inventory = sample_inventory();
        inventory.apply(inventory.release("a").unwrap());
        assert_eq!(
            inventory.reserve("a", &lines(&[("tea", 2)])),
            Err("the reservation was already undone".into())
        );
        assert_eq!(quantities(&inventory), [3, 5]);
    }
}
