//! Runs one front on its listeners.

use std::sync::Arc;

use synod_task::{TaskKind, Tasks};

use crate::accept::accept;
use crate::{ConnectionLimit, ConnectionMetrics, Front, FrontListener};

/// A front with its listeners and connection limit.
pub struct FrontServer {
    name: &'static str,
    listeners: Vec<FrontListener>,
    limit: ConnectionLimit,
    front: Arc<dyn Front>,
}

impl FrontServer {
    /// Creates a server for `front`. `name` identifies it in logs and metrics.
    pub fn new(
        name: &'static str,
        listeners: impl IntoIterator<Item = FrontListener>,
        limit: &ConnectionLimit,
        front: impl Front,
    ) -> Self {
        let listeners = listeners.into_iter().collect();
        Self { name, listeners, limit: limit.clone(), front: Arc::new(front) }
    }

    /// Accepts and serves connections until `tasks` is cancelled, and counts them in `metrics`.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    pub fn start(self, metrics: &ConnectionMetrics, tasks: &Tasks) {
        let counters = metrics.counters(self.name);
        for listener in self.listeners {
            let (limit, front) = (self.limit.clone(), Arc::clone(&self.front));
            let accept_loop = accept(listener, limit, Arc::clone(&counters), front, tasks.clone());
            tasks.spawn(TaskKind::long_running(self.name), accept_loop);
        }
    }
}
