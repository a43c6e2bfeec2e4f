//! Model-checks the combiner's thread interleavings with `loom`, under a weak memory model.
//!
//! Missed work shows up as a deadlock, because the core thread exits only after all work is done.

#[expect(dead_code, unreachable_pub, reason = "another crate's interface")]
#[path = "../../../store/src/batch.rs"]
mod batch;
#[path = "../../src/combiner.rs"]
mod combiner;
mod sync;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use loom::sync::Mutex;

use batch::batch_requests;
use combiner::{Combiner, Core};

/// A core that drains a queue, and finishes after a fixed number of items.
struct QueueCore {
    queue: Arc<Mutex<VecDeque<u32>>>,
    remaining: u32,
    /// The most items processed per step.
    step_limit: u32,
}

impl Core for QueueCore {
    fn step(&mut self) -> bool {
        let mut queue = self.queue.lock().unwrap();
        for _ in 0..self.step_limit {
            match queue.pop_front() {
                Some(_) => self.remaining -= 1,
                None => return true,
            }
        }
        false
    }

    fn is_finished(&self) -> bool {
        self.remaining == 0
    }

    fn prepare_park(&mut self) -> Option<Duration> {
        None
    }

    fn is_due_early(&self) -> bool {
        false
    }
}

type SubmitFn = fn(&Arc<Combiner<QueueCore>>, &Mutex<VecDeque<u32>>);

fn submit_inline(combiner: &Arc<Combiner<QueueCore>>, queue: &Mutex<VecDeque<u32>>) {
    queue.lock().unwrap().push_back(1);
    combiner.run_inline();
}

fn submit_deferred(combiner: &Arc<Combiner<QueueCore>>, queue: &Mutex<VecDeque<u32>>) {
    queue.lock().unwrap().push_back(1);
    combiner.defer_to_core_thread();
}

fn submit_two_batched(combiner: &Arc<Combiner<QueueCore>>, queue: &Mutex<VecDeque<u32>>) {
    batch_requests(|| {
        for _ in 0..2 {
            queue.lock().unwrap().push_back(1);
            combiner.run_inline_batched();
        }
    });
}

/// Runs each `submit` function on its own thread, while the core thread waits for `total` items.
fn check_model(total: u32, step_limit: u32, submit: &'static [SubmitFn]) {
    let mut model = loom::model::Builder::new();
    // Bugs of this kind need only one or two preemptions.
    model.preemption_bound = Some(2);
    model.check(move || {
        let combiner = Arc::new(Combiner::default());
        let queue = Arc::new(Mutex::new(VecDeque::new()));
        let core = QueueCore { queue: Arc::clone(&queue), remaining: total, step_limit };
        let submitters: Vec<_> = submit
            .iter()
            .map(|submit| {
                let (combiner, queue) = (Arc::clone(&combiner), Arc::clone(&queue));
                loom::thread::spawn(move || submit(&combiner, &queue))
            })
            .collect();
        let mut has_finished = false;
        combiner.run_core_thread(core, || has_finished = true);
        assert!(has_finished);
        submitters.into_iter().for_each(|submitter| submitter.join().unwrap());
        assert!(queue.lock().unwrap().is_empty());
    });
}

#[test]
fn processes_concurrent_inline_work() {
    check_model(2, 10, &[submit_inline, submit_inline]);
}

#[test]
fn processes_deferred_work() {
    check_model(2, 10, &[submit_deferred, submit_inline]);
}

#[test]
fn processes_batched_work() {
    check_model(3, 10, &[submit_two_batched, submit_inline]);
}

#[test]
fn processes_backlog_in_next_step() {
    check_model(2, 1, &[submit_two_batched]);
}
