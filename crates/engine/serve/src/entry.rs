//! One front of a process: an entry of its list.

use std::sync::Arc;

use synod_task::{TaskKind, Tasks};

use crate::accept::accept;
use crate::{Front, Listener, Metrics, Room};

/// A front, and where it listens.
pub struct Entry {
    name: &'static str,
    listeners: Vec<Listener>,
    room: Room,
    front: Arc<dyn Front>,
}

impl Entry {
    /// A front called `name` in logs and metrics, with as many connections as `room` has places.
    pub fn new(
        name: &'static str,
        listeners: impl IntoIterator<Item = Listener>,
        room: &Room,
        front: impl Front,
    ) -> Self {
        let listeners = listeners.into_iter().collect();
        Self { name, listeners, room: room.clone(), front: Arc::new(front) }
    }

    /// Serves whoever connects until `tasks` are cancelled, and counts them in `metrics`.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn open(self, metrics: &Metrics, tasks: &Tasks) {
        let counts = metrics.of(self.name);
        for listener in self.listeners {
            let (room, front) = (self.room.clone(), Arc::clone(&self.front));
            let accepting = accept(listener, room, Arc::clone(&counts), front, tasks.clone());
            tasks.spawn(TaskKind::lasting(self.name), accepting);
        }
    }
}
