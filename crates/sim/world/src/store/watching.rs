//! A client's watch: an ordered stream, resumed from where it was whenever it breaks.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use synod_base::Revision;
use synod_keyspace::Event;
use synod_record::{CallOutcome, KeySpan, NodeId, Observation, StoreCall};
use synod_replica::{Error, MachineResponse};

use super::Store;
use super::clients::{StoreClients, WATCH_TIMER, any_member, patience};
use super::wire::{Ask, Asking, Telling};
use crate::guest::Packet;
use crate::guest::hub::{Happening, Hub};
use crate::network::CLIENTS;

/// A watch as its client sees it.
#[derive(Debug)]
pub(crate) struct Watching {
    /// The number under which it was asked for; another each time it is resumed.
    pub(crate) number: u64,
    /// Which member serves it.
    pub(crate) member: u32,
    pub(crate) credit: u32,
    /// `None` for all keys.
    pub(crate) span: Option<KeySpan>,
    /// The first revision that is still to come; zero for a watch from now on that does not run yet.
    pub(crate) from: Revision,
    pub(crate) is_open: bool,
    /// The next batch of the stream.
    next: u64,
    /// Parts of the stream that came too early.
    early: BTreeMap<u64, Part>,
    /// The member was asked whether the stream lives, and did not answer yet.
    pub(crate) is_asked: bool,
    /// What had arrived when the member was asked last.
    pub(crate) arrived: u64,
    /// Resumed so often since something arrived.
    pub(crate) tries: u32,
    /// Names the newest timer.
    pub(crate) timer: u64,
}

/// A part of the stream.
#[derive(Debug)]
pub(crate) enum Part {
    Batch(Rc<[Arc<Event>]>, Revision),
    End(Error),
}

impl Watching {
    pub(crate) fn new(credit: u32, from: Revision) -> Self {
        Self {
            number: 0,
            member: 0,
            credit: credit.max(1),
            span: None,
            from,
            is_open: false,
            next: 0,
            early: BTreeMap::new(),
            is_asked: false,
            arrived: 0,
            tries: 0,
            timer: 0,
        }
    }

    /// The stream begins anew under another number.
    pub(crate) fn restart(&mut self, number: u64, member: u32) {
        self.number = number;
        self.member = member;
        self.is_open = false;
        self.next = 0;
        self.early.clear();
        self.is_asked = false;
        self.arrived = 0;
        self.tries += 1;
    }

    /// A part arrives, perhaps too early or again.
    pub(crate) fn on_part(&mut self, nth: u64, part: Part) {
        if nth >= self.next {
            self.early.entry(nth).or_insert(part);
        }
    }

    /// The next part, if it is there.
    pub(crate) fn next(&mut self) -> Option<Part> {
        let part = self.early.remove(&self.next)?;
        self.next += 1;
        Some(part)
    }

    /// Parts that were taken in order.
    pub(crate) fn taken(&self) -> u64 {
        self.next
    }
}

impl StoreClients {
    /// A watch call: from what the client knows on.
    pub(crate) fn begin_watch(
        &mut self,
        hub: &mut Hub<'_, Store>,
        client: NodeId,
        credit: u32,
        span: Option<KeySpan>,
    ) {
        let timeout_us = self.timeout_us;
        let me = self.client(client);
        let timer = me.watching.as_ref().map_or(WATCH_TIMER, |watch| watch.timer) + 1;
        let newest = me.knowledge.newest();
        let from = if newest == Revision::ZERO { newest } else { newest.next() };
        let mut watching = Watching::new(credit, from);
        watching.span = span;
        watching.timer = timer;
        me.watching = Some(watching);
        hub.after_us(timeout_us, Happening::ClientTimer { client, timer });
        self.resume(hub, client);
    }

    /// Asks some member for the rest of the stream.
    fn resume(&mut self, hub: &mut Hub<'_, Store>, client: NodeId) {
        let me = self.client(client);
        me.number += 1;
        let number = me.number;
        let member = any_member(hub, client, number);
        let watching = self.client(client).watching.as_mut().expect("the client watches");
        watching.restart(number, member);
        let (from, credit, span) = (watching.from, watching.credit, watching.span);
        let client_id = client - CLIENTS;
        hub.observe(&if from == Revision::ZERO {
            Observation::WatchNow { client: client_id }
        } else {
            Observation::WatchFrom { client: client_id, from }
        });
        let ask = Ask { number, what: Asking::Watch { from, credit, span } };
        hub.send(client, member, Packet::Ask(ask), None);
    }

    pub(crate) fn on_watch_tell(
        &mut self,
        hub: &mut Hub<'_, Store>,
        client: NodeId,
        from: NodeId,
        what: Telling,
    ) {
        let watching = self.client(client).watching.as_mut().expect("the client watches");
        if watching.member != from {
            return;
        }
        match what {
            Telling::Alive { sent } => {
                watching.is_asked = false;
                watching.tries = 0;
                // Something was sent and did not come, since the last time at least.
                let (arrived, taken) = (watching.arrived, watching.taken());
                watching.arrived = taken;
                if watching.is_open && sent > taken && arrived == taken {
                    self.resume(hub, client);
                }
            }
            Telling::Answer(result) => match *result {
                Ok(MachineResponse::WatchOpened { start }) => {
                    watching.is_open = true;
                    if watching.from == Revision::ZERO {
                        watching.from = start;
                        let client = client - CLIENTS;
                        hub.observe(&Observation::WatchOpened { client, start });
                    }
                    self.end_watch_call(hub, client, start);
                    self.take_parts(hub, client);
                }
                Ok(_) => {}
                Err(error) => self.on_watch_error(hub, client, &error),
            },
            Telling::Batch { nth, events, revision } => {
                watching.on_part(nth, Part::Batch(events, revision));
                self.take_parts(hub, client);
            }
            Telling::Ended { nth, error } => {
                watching.on_part(nth, Part::End(error));
                self.take_parts(hub, client);
            }
            Telling::Gone => {
                if watching.is_open {
                    self.resume(hub, client);
                }
            }
        }
    }

    fn take_parts(&mut self, hub: &mut Hub<'_, Store>, client: NodeId) {
        loop {
            let watching = self.client(client).watching.as_mut().expect("the client watches");
            if !watching.is_open {
                return;
            }
            match watching.next() {
                None => return,
                Some(Part::End(error)) => return self.on_watch_error(hub, client, &error),
                Some(Part::Batch(events, revision)) => {
                    watching.from = watching.from.max(revision.next());
                    let (number, member) = (watching.number, watching.member);
                    let consumed = watching.taken();
                    // Credit is given back by halves; what is lost of it comes with the next ping.
                    let is_due = consumed.is_multiple_of(u64::from(watching.credit.div_ceil(2)));
                    let client_id = client - CLIENTS;
                    hub.observe(&Observation::WatchBatch {
                        client: client_id,
                        events: &events,
                        revision,
                    });
                    if is_due {
                        let what = Asking::Credit { consumed, is_ping: false };
                        hub.send(client, member, Packet::Ask(Ask { number, what }), None);
                    }
                }
            }
        }
    }

    fn on_watch_error(&mut self, hub: &mut Hub<'_, Store>, client: NodeId, error: &Error) {
        let watching = self.client(client).watching.as_mut().expect("the client watches");
        if let Error::Rejected(synod_keyspace::Error::Compacted { compacted, .. }) = error {
            let compacted = *compacted;
            watching.from = watching.from.max(compacted);
            let client = client - CLIENTS;
            hub.observe(&Observation::WatchCompacted { client, compacted });
            return self.resume(hub, client + CLIENTS);
        }
        // The next look resumes it: at once could be a busy loop.
        watching.is_open = false;
        watching.is_asked = true;
    }

    pub(crate) fn on_watch_timer(&mut self, hub: &mut Hub<'_, Store>, client: NodeId, timer: u64) {
        let timeout_us = self.timeout_us;
        let Some(watching) = &mut self.client(client).watching else { return };
        if watching.timer != timer {
            return;
        }
        let wait_us = patience(timeout_us / 2 + 1, watching.tries);
        hub.after_us(wait_us, Happening::ClientTimer { client, timer });
        if !watching.is_open || watching.is_asked {
            return self.resume(hub, client);
        }
        watching.is_asked = true;
        let (number, member, consumed) = (watching.number, watching.member, watching.taken());
        let ask = Ask { number, what: Asking::Credit { consumed, is_ping: true } };
        hub.send(client, member, Packet::Ask(ask), None);
    }

    fn end_watch_call(&mut self, hub: &mut Hub<'_, Store>, client: NodeId, start: Revision) {
        let call = self.client(client).under_way.as_ref().map(|call| &call.call);
        if matches!(call, Some(StoreCall::Watch { .. })) {
            let outcome = CallOutcome::Written { revision: start, succeeded: true, found: None };
            self.end(hub, client, &outcome);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(revision: u64) -> Part {
        Part::Batch(Rc::new([]), Revision::new(revision))
    }

    #[test]
    fn parts_come_out_in_order_and_once() {
        let mut watching = Watching::new(2, Revision::new(1));
        let mut out = Vec::new();
        for nth in [1, 0, 0, 3, 1, 2] {
            watching.on_part(nth, batch(10 + nth));
            while let Some(Part::Batch(_, revision)) = watching.next() {
                out.push(revision.get());
            }
        }
        assert_eq!(out, [10, 11, 12, 13]);
        watching.on_part(5, batch(15));
        watching.restart(7, 2);
        assert!(watching.next().is_none());
        watching.on_part(0, batch(14));
        assert!(watching.next().is_some());
    }
}
