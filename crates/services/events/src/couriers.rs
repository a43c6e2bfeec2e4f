//! Finds the request channel of an app's delivery task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::courier::Request;

/// How long somebody waits for an app that was applied a moment ago.
const APPEARANCE: Duration = Duration::from_secs(2);

/// Who delivers the events of each app, for those who ask about it. None before somebody delivers here.
#[derive(Clone, Debug, Default)]
pub(crate) struct Couriers(Arc<watch::Sender<Option<Requests>>>);

type Requests = BTreeMap<String, mpsc::Sender<Request>>;

impl Couriers {
    pub(crate) async fn of(&self, app: &str) -> Option<mpsc::Sender<Request>> {
        let mut known = self.0.subscribe();
        let is_there = |known: &Option<Requests>| {
            known.as_ref().is_none_or(|requests| requests.contains_key(app))
        };
        let found = timeout(APPEARANCE, known.wait_for(is_there)).await.ok()?.ok()?;
        found.as_ref()?.get(app).cloned()
    }

    /// The same, without waiting for one to appear.
    pub(crate) fn present(&self, app: &str) -> Option<mpsc::Sender<Request>> {
        self.0.borrow().as_ref()?.get(app).cloned()
    }

    pub(crate) fn open(&self) {
        self.0.send_modify(|known| {
            known.get_or_insert_default();
        });
    }

    pub(crate) fn set(&self, app: &str, requests: Option<mpsc::Sender<Request>>) {
        self.0.send_modify(|known| {
            let known = known.get_or_insert_default();
            match requests {
                Some(requests) => drop(known.insert(app.to_owned(), requests)),
                None => drop(known.remove(app)),
            }
        });
    }
}
