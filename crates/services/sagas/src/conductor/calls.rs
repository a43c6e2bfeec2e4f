//! Limits concurrent requests per service. A queued request can be dropped until it is sent.

use std::collections::VecDeque;
use std::sync::Arc;

use synod_saga::{SagaInput, StepOutcome, StepRequest};
use synod_spec::Listener;

use super::{Conductor, Done};
use crate::ask;

/// How many requests a service gets at once.
const CONCURRENCY: usize = 256;

/// The requests to one service.
#[derive(Default)]
pub(super) struct CallQueue {
    in_flight: usize,
    /// An entry is valid while its saga also lists the request as queued.
    waiting: VecDeque<(Arc<str>, StepRequest)>,
}

impl Conductor {
    pub(super) fn send_or_queue(&mut self, id: Arc<str>, ask: StepRequest, to: Listener) {
        let running = self.running.get_mut(&id).expect("only running sagas make requests");
        let queue = self.queues.entry(to.service.clone()).or_default();
        if queue.in_flight >= CONCURRENCY {
            running.queued.push(ask);
            queue.waiting.push_back((id, ask));
            return;
        }
        queue.in_flight += 1;
        self.calls += 1;
        let call = ask::call(&id, &running.record, ask, running.version);
        let (post, app) = (Arc::clone(&self.post), Arc::clone(&self.name));
        self.work.push(Box::pin(async move {
            let response = post(app, to.clone(), call).await;
            let heard = ask::heard(ask, &to, response);
            Done::Answered { id, service: to.service, heard }
        }));
    }

    /// Gives the slot of a finished request to the oldest queued request that is still needed.
    pub(super) fn release_slot(&mut self, service: &str) {
        self.calls -= 1;
        self.queues.get_mut(service).expect("the request took a slot").in_flight -= 1;
        while !self.leaves
            && let Some(queue) = self.queues.get_mut(service)
            && queue.in_flight < CONCURRENCY
            && let Some((id, ask)) = queue.waiting.pop_front()
        {
            if let Some(running) = self.running.get_mut(&id)
                && let Some(index) = running.queued.iter().position(|queued| *queued == ask)
            {
                running.queued.remove(index);
                // The saga may have been renewed, and call another service now.
                self.ask(&id, ask);
            }
        }
    }

    /// Records at shutdown that the queued requests were not sent. A queued pivot then stays known as not done.
    pub(super) fn cancel_queued(&mut self) {
        let now_ms = (self.now_ms)();
        let queued: Vec<_> =
            self.queues.values_mut().flat_map(|queue| queue.waiting.drain(..)).collect();
        for (id, _) in queued {
            let Some(running) = self.running.get_mut(&id) else { continue };
            for StepRequest { step, direction: way, .. } in std::mem::take(&mut running.queued) {
                running.step(
                    now_ms,
                    &id,
                    SagaInput::Response { step, direction: way, outcome: StepOutcome::Unavailable },
                );
            }
            self.go_on(&id);
        }
    }
}
