//! A barrier that holds writes until a test opens it.

use std::sync::Arc;

use tokio::sync::{Semaphore, watch};

/// Blocks all writes until it is opened, and then stays open. Clones share one gate.
#[derive(Clone, Debug)]
pub struct WriteGate {
    /// Gains a permit for each write that reaches the gate.
    arrivals: Arc<Semaphore>,
    is_open: watch::Sender<bool>,
}

impl Default for WriteGate {
    fn default() -> Self {
        Self { arrivals: Arc::new(Semaphore::new(0)), is_open: watch::Sender::new(false) }
    }
}

impl WriteGate {
    /// Waits until `writes` more writes have reached the gate. Each write is counted by only one
    /// call.
    pub async fn wait_for_writes(&self, writes: u32) {
        self.arrivals.acquire_many(writes).await.expect("the semaphore is never closed").forget();
    }

    pub fn open(&self) {
        self.is_open.send_replace(true);
    }

    /// Records the arrival of a write, and waits until the gate is open.
    pub(crate) async fn pass(&self) {
        self.arrivals.add_permits(1);
        self.is_open.subscribe().wait_for(|is_open| *is_open).await.expect("self has a sender");
    }
}
