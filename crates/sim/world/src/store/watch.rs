//! The client side of a watch: an ordered stream that resumes after every interruption.
//!
//! For flow control, the member sends at most `credit` batches beyond those that the client has
//! reported as consumed.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use synod_base::Revision;
use synod_keyspace::Event;
use synod_record::{CallOutcome, KeySpan, NodeId, Observation, StoreCall};
use synod_replica::{Error, MachineResponse};

use super::StoreNode;
use super::clients::{FIRST_WATCH_TIMER, StoreClients, attempt_timeout_us, random_member};
use super::wire::{SimRequest, SimRequestBody, SimResponseBody};
use crate::network::FIRST_CLIENT;
use crate::node::Packet;
use crate::node::context::{SimContext, SimEvent};

#[derive(Debug)]
pub(crate) struct SimWatch {
    /// Changes each time the watch resumes.
    pub(crate) request_id: u64,
    /// The member that serves the watch.
    pub(crate) member: u32,
    pub(crate) credit: u32,
    /// `None` for all keys.
    pub(crate) span: Option<KeySpan>,
    /// The next expected revision; zero until a watch that starts "now" is open.
    pub(crate) next_revision: Revision,
    pub(crate) is_open: bool,
    /// The index of the next expected item.
    next_batch_index: u64,
    /// Items that arrived out of order.
    reorder_buffer: BTreeMap<u64, WatchStreamItem>,
    pub(crate) is_ping_pending: bool,
    /// The number of items consumed at the last ping response.
    pub(crate) consumed_at_ping: u64,
    /// The number of resumptions since the last ping response.
    pub(crate) attempts: u32,
    /// The id of the newest timer.
    pub(crate) timer: u64,
}

#[derive(Debug)]
pub(crate) enum WatchStreamItem {
    Batch(Rc<[Arc<Event>]>, Revision),
    End(Error),
}

impl SimWatch {
    pub(crate) fn new(credit: u32, from: Revision) -> Self {
        Self {
            request_id: 0,
            member: 0,
            credit: credit.max(1),
            span: None,
            next_revision: from,
            is_open: false,
            next_batch_index: 0,
            reorder_buffer: BTreeMap::new(),
            is_ping_pending: false,
            consumed_at_ping: 0,
            attempts: 0,
            timer: 0,
        }
    }

    /// Resets the stream for a new request.
    pub(crate) fn restart(&mut self, request_id: u64, member: u32) {
        self.request_id = request_id;
        self.member = member;
        self.is_open = false;
        self.next_batch_index = 0;
        self.reorder_buffer.clear();
        self.is_ping_pending = false;
        self.consumed_at_ping = 0;
        self.attempts += 1;
    }

    /// Buffers an item, which may be out of order or a duplicate.
    pub(crate) fn on_item(&mut self, batch_index: u64, item: WatchStreamItem) {
        if batch_index >= self.next_batch_index {
            self.reorder_buffer.entry(batch_index).or_insert(item);
        }
    }

    /// Returns the next item in order, if it has arrived.
    pub(crate) fn pop_next(&mut self) -> Option<WatchStreamItem> {
        let item = self.reorder_buffer.remove(&self.next_batch_index)?;
        self.next_batch_index += 1;
        Some(item)
    }

    /// Returns the number of items consumed.
    pub(crate) fn consumed(&self) -> u64 {
        self.next_batch_index
    }
}

impl StoreClients {
    /// Starts a watch after the client's newest known revision.
    pub(crate) fn start_watch(
        &mut self,
        ctx: &mut SimContext<'_, StoreNode>,
        client: NodeId,
        credit: u32,
        span: Option<KeySpan>,
    ) {
        let timeout_us = self.timeout_us;
        let state = self.client(client);
        let timer = state.watch.as_ref().map_or(FIRST_WATCH_TIMER, |watch| watch.timer) + 1;
        let newest = state.knowledge.newest_revision();
        let from = if newest == Revision::ZERO { newest } else { newest.next() };
        let mut watch = SimWatch::new(credit, from);
        watch.span = span;
        watch.timer = timer;
        state.watch = Some(watch);
        ctx.schedule_after_us(timeout_us, SimEvent::ClientTimer { client, timer });
        self.resume_watch(ctx, client);
    }

    /// Requests the rest of the stream from a random member.
    fn resume_watch(&mut self, ctx: &mut SimContext<'_, StoreNode>, client: NodeId) {
        let state = self.client(client);
        state.last_request_id += 1;
        let request_id = state.last_request_id;
        let member = random_member(ctx, client, request_id);
        let watch = self.client(client).watch.as_mut().expect("client has a watch");
        watch.restart(request_id, member);
        let (from, credit, span) = (watch.next_revision, watch.credit, watch.span);
        let client_id = client - FIRST_CLIENT;
        ctx.observe(&if from == Revision::ZERO {
            Observation::WatchNow { client: client_id }
        } else {
            Observation::WatchFrom { client: client_id, from }
        });
        let request = SimRequest { request_id, body: SimRequestBody::Watch { from, credit, span } };
        ctx.send(client, member, Packet::Request(request), None);
    }

    pub(crate) fn on_watch_response(
        &mut self,
        ctx: &mut SimContext<'_, StoreNode>,
        client: NodeId,
        from: NodeId,
        body: SimResponseBody,
    ) {
        let watch = self.client(client).watch.as_mut().expect("client has a watch");
        if watch.member != from {
            return;
        }
        match body {
            SimResponseBody::Alive { sent_batches } => {
                watch.is_ping_pending = false;
                watch.attempts = 0;
                // Resume if a batch is missing and there was no progress since the last ping.
                let (consumed_before, consumed) = (watch.consumed_at_ping, watch.consumed());
                watch.consumed_at_ping = consumed;
                if watch.is_open && sent_batches > consumed && consumed_before == consumed {
                    self.resume_watch(ctx, client);
                }
            }
            SimResponseBody::Result(result) => match *result {
                Ok(MachineResponse::WatchOpened { start }) => {
                    watch.is_open = true;
                    if watch.next_revision == Revision::ZERO {
                        watch.next_revision = start;
                        let client = client - FIRST_CLIENT;
                        ctx.observe(&Observation::WatchOpened { client, start });
                    }
                    self.finish_watch_call(ctx, client, start);
                    self.consume_items(ctx, client);
                }
                Ok(_) => {}
                Err(error) => self.on_watch_error(ctx, client, &error),
            },
            SimResponseBody::Batch { batch_index, events, revision } => {
                watch.on_item(batch_index, WatchStreamItem::Batch(events, revision));
                self.consume_items(ctx, client);
            }
            SimResponseBody::Ended { batch_index, error } => {
                watch.on_item(batch_index, WatchStreamItem::End(error));
                self.consume_items(ctx, client);
            }
            SimResponseBody::WatchNotFound => {
                if watch.is_open {
                    self.resume_watch(ctx, client);
                }
            }
        }
    }

    fn consume_items(&mut self, ctx: &mut SimContext<'_, StoreNode>, client: NodeId) {
        loop {
            let watch = self.client(client).watch.as_mut().expect("client has a watch");
            if !watch.is_open {
                return;
            }
            match watch.pop_next() {
                None => return,
                Some(WatchStreamItem::End(error)) => {
                    return self.on_watch_error(ctx, client, &error);
                }
                Some(WatchStreamItem::Batch(events, revision)) => {
                    watch.next_revision = watch.next_revision.max(revision.next());
                    let (request_id, member) = (watch.request_id, watch.member);
                    let consumed = watch.consumed();
                    // Return credit after each half window. The next ping replaces a lost credit
                    // message.
                    let is_credit_due =
                        consumed.is_multiple_of(u64::from(watch.credit.div_ceil(2)));
                    let client_id = client - FIRST_CLIENT;
                    ctx.observe(&Observation::WatchBatch {
                        client: client_id,
                        events: &events,
                        revision,
                    });
                    if is_credit_due {
                        let body = SimRequestBody::Credit { consumed, is_ping: false };
                        ctx.send(
                            client,
                            member,
                            Packet::Request(SimRequest { request_id, body }),
                            None,
                        );
                    }
                }
            }
        }
    }

    fn on_watch_error(
        &mut self,
        ctx: &mut SimContext<'_, StoreNode>,
        client: NodeId,
        error: &Error,
    ) {
        let watch = self.client(client).watch.as_mut().expect("client has a watch");
        if let Error::Rejected(synod_keyspace::Error::Compacted { compacted, .. }) = error {
            let compacted = *compacted;
            watch.next_revision = watch.next_revision.max(compacted);
            let client = client - FIRST_CLIENT;
            ctx.observe(&Observation::WatchCompacted { client, compacted });
            return self.resume_watch(ctx, client + FIRST_CLIENT);
        }
        // Resume on the next timer, because resuming now could busy-loop.
        watch.is_open = false;
        watch.is_ping_pending = true;
    }

    pub(crate) fn on_watch_timer(
        &mut self,
        ctx: &mut SimContext<'_, StoreNode>,
        client: NodeId,
        timer: u64,
    ) {
        let timeout_us = self.timeout_us;
        let Some(watch) = &mut self.client(client).watch else { return };
        if watch.timer != timer {
            return;
        }
        let wait_us = attempt_timeout_us(timeout_us / 2 + 1, watch.attempts);
        ctx.schedule_after_us(wait_us, SimEvent::ClientTimer { client, timer });
        if !watch.is_open || watch.is_ping_pending {
            return self.resume_watch(ctx, client);
        }
        watch.is_ping_pending = true;
        let (request_id, member, consumed) = (watch.request_id, watch.member, watch.consumed());
        let request =
            SimRequest { request_id, body: SimRequestBody::Credit { consumed, is_ping: true } };
        ctx.send(client, member, Packet::Request(request), None);
    }

    fn finish_watch_call(
        &mut self,
        ctx: &mut SimContext<'_, StoreNode>,
        client: NodeId,
        start: Revision,
    ) {
        let call = self.client(client).in_flight.as_ref().map(|call| &call.call);
        if matches!(call, Some(StoreCall::Watch { .. })) {
            let outcome = CallOutcome::Written { revision: start, succeeded: true, found: None };
            self.finish_call(ctx, client, &outcome);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(revision: u64) -> WatchStreamItem {
        WatchStreamItem::Batch(Rc::new([]), Revision::new(revision))
    }

    #[test]
    fn reorders_and_deduplicates_items() {
        let mut watch = SimWatch::new(2, Revision::new(1));
        let mut out = Vec::new();
        for batch_index in [1, 0, 0, 3, 1, 2] {
            watch.on_item(batch_index, batch(10 + batch_index));
            while let Some(WatchStreamItem::Batch(_, revision)) = watch.pop_next() {
                out.push(revision.get());
            }
        }
        assert_eq!(out, [10, 11, 12, 13]);
        watch.on_item(5, batch(15));
        watch.restart(7, 2);
        assert!(watch.pop_next().is_none());
        watch.on_item(0, batch(14));
        assert!(watch.pop_next().is_some());
    }
}
