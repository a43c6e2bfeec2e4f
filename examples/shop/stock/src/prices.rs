//! The price list, which Synod provides as a file and replaces while the service runs.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use shop_chassis::{log, read_file};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The last valid prices in cents, by stock-keeping unit. Clones share them.
#[derive(Clone)]
pub(crate) struct PriceList(watch::Sender<BTreeMap<String, u64>>);

impl PriceList {
    /// Reads the prices, and reads them again on SIGHUP. With `RELOAD=none`, Synod does not
    /// announce changes, so the list also polls the file.
    pub(crate) fn watch() -> io::Result<Self> {
        let mut hangup = signal(SignalKind::hangup())?;
        let polls = std::env::var("RELOAD").is_ok_and(|mode| mode == "none");
        let prices = Self(watch::Sender::new(read_prices()?));
        let shared = prices.clone();
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    _ = hangup.recv() => {}
                    () = tokio::time::sleep(POLL_INTERVAL), if polls => {}
                }
                if let Err(error) = shared.reload() {
                    log::error("keeping the old prices", json!({ "error": error.to_string() }));
                }
            }
        });
        Ok(prices)
    }

    /// Reads the file again. An invalid file leaves the prices unchanged.
    pub(crate) fn reload(&self) -> io::Result<()> {
        self.0.send_replace(read_prices()?);
        Ok(())
    }

    pub(crate) fn current(&self) -> BTreeMap<String, u64> {
        self.0.borrow().clone()
    }
}

#[derive(Deserialize)]
struct PriceFile {
    cents: BTreeMap<String, u64>,
    discount_cents: u64,
}

fn read_prices() -> io::Result<BTreeMap<String, u64>> {
    let PriceFile { mut cents, discount_cents } =
        serde_json::from_slice(&read_file("prices.json")?)?;
    for (sku, price) in &mut cents {
        *price = price.checked_sub(discount_cents).ok_or_else(|| {
            io::Error::other(format!("the discount of {discount_cents} exceeds the price of {sku}"))
        })?;
    }
    Ok(cents)
}
