//! Honest clients. Each makes one call at a time, and asks until f + 1 members agree on the result.

use std::collections::VecDeque;
use std::time::Duration;

use synod_base::Time;
use synod_pbft::{EpochChain, ReplyCollector, SignedReply, SignedRequest};
use synod_record::{NodeId, Script, StoreCall, TraceEventKind};

use super::keys::{Checker, Key};
use super::oracles::Oracles;
use super::registers::{Command, operation};
use super::stage::{Happening, Packet, Stage};
use super::{labels, settings};
use crate::keyed::About;
use crate::network::CLIENTS;

pub(super) struct Clients(Vec<Client>);

struct Client {
    node: NodeId,
    epochs: EpochChain,
    queue: VecDeque<Command>,
    /// The call under way, or the last one: replies that come late may still show a liar.
    call: Option<Asked>,
    /// Attempts over all calls. The number names a timer.
    attempts: u64,
}

struct Asked {
    command: Command,
    request: SignedRequest,
    replies: ReplyCollector,
    is_answered: bool,
}

impl Clients {
    pub(super) fn new(script: &Script, founders: &EpochChain) -> Self {
        let client = |node| Client {
            node,
            epochs: founders.clone(),
            queue: VecDeque::new(),
            call: None,
            attempts: 0,
        };
        Self((CLIENTS..CLIENTS + script.clients).map(client).collect())
    }

    pub(super) fn on_call(&mut self, stage: &mut Stage<'_>, op: usize) {
        let call = &stage.script.calls[op].item;
        let command = match call.call {
            StoreCall::Get { key, .. } => (key, None),
            StoreCall::Put { key, serial } => (key, Some(serial)),
            _ => (0, None),
        };
        if let Some(client) = self.0.get_mut(call.client as usize) {
            client.queue.push_back(command);
            client.go_on(stage);
        }
    }

    /// The faults have ended. Each client drops its backlog and makes one last call.
    pub(super) fn on_healed(&mut self, stage: &mut Stage<'_>) {
        for client in &mut self.0 {
            client.queue = VecDeque::from([(0, None)]);
            client.go_on(stage);
        }
    }

    pub(super) fn on_timer(&mut self, stage: &mut Stage<'_>, node: NodeId, attempt: u64) {
        let client = &mut self.0[(node - CLIENTS) as usize];
        let waiting = client.call.as_ref().filter(|call| !call.is_answered);
        let Some(call) = waiting.filter(|_| attempt == client.attempts) else { return };
        if stage.wall().since(call.request.timestamp()) > stage.options.request_lifetime / 2 {
            // No member holds the request any more, and its outcome stays unknown.
            stage.stats.unknown += 1;
            client.sign(stage, call.command);
        }
        client.ask(stage, false);
    }

    pub(super) fn on_packet(
        &mut self,
        stage: &mut Stage<'_>,
        oracles: &Oracles,
        node: NodeId,
        packet: Packet,
    ) {
        let Some(client) = self.0.get_mut((node - CLIENTS) as usize) else { return };
        match packet {
            Packet::Handover(handover) => drop(client.epochs.extend(&Checker, &handover)),
            Packet::Reply(reply) => client.on_reply(stage, oracles, &reply),
            Packet::Message(_) | Packet::Request { .. } => {}
        }
    }

    /// The clients that wait for an answer.
    pub(super) fn waiting(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().filter(|client| client.is_waiting()).map(|client| client.node)
    }
}

impl Client {
    fn is_waiting(&self) -> bool {
        self.call.as_ref().is_some_and(|call| !call.is_answered)
    }

    fn go_on(&mut self, stage: &mut Stage<'_>) {
        if !self.is_waiting()
            && let Some(command) = self.queue.pop_front()
        {
            self.sign(stage, command);
            self.ask(stage, true);
        }
    }

    fn sign(&mut self, stage: &mut Stage<'_>, command: Command) {
        let last = self.call.as_ref().map_or(Time::ZERO, |call| call.request.timestamp());
        let timestamp = stage.wall().max(last + Duration::from_nanos(1));
        let (key, cluster) = (Key::new(self.node, 0), self.epochs.first().cluster);
        let request = SignedRequest::sign(&key, cluster, 1, timestamp, operation(command));
        stage.cause =
            stage.tell(self.node, || TraceEventKind::Invoked { label: labels::request(&request) });
        let replies = ReplyCollector::new(request.digest());
        self.call = Some(Asked { command, request, replies, is_answered: false });
    }

    /// Asks all members. A first attempt sometimes goes through the front of one member instead.
    fn ask(&mut self, stage: &mut Stage<'_>, is_first: bool) {
        let Some(Asked { request, .. }) = &self.call else { return };
        self.attempts += 1;
        let committee = self.epochs.current();
        let mut dice = stage.keyed.dice(About::Client, u64::from(self.node), self.attempts);
        let front = dice.below(committee.roster.members().len() as u64) as usize;
        let is_alone = is_first && dice.chance(150_000);
        for (place, to) in settings::numbers(&committee.roster).enumerate() {
            if !is_alone || place == front {
                let (request, epoch) = (request.clone(), committee.epoch);
                stage.send(self.node, to, Packet::Request { request, epoch, is_alone });
            }
        }
        let wait = Duration::from_micros(stage.script.tuning.client_timeout_us);
        let timer = Happening::ClientTimer { client: self.node, attempt: self.attempts };
        stage.after(wait.max(stage.options.tick), timer);
    }

    fn on_reply(&mut self, stage: &mut Stage<'_>, oracles: &Oracles, reply: &SignedReply) {
        let Some(call) = &mut self.call else { return };
        let Some(agreed) = call.replies.add(&Checker, self.epochs.current(), reply) else { return };
        if !std::mem::replace(&mut call.is_answered, true) {
            stage.stats.calls += 1;
            let label = || format!("#{} {}", agreed.sequence, labels::result(&agreed.result));
            stage.cause = stage.tell(self.node, || TraceEventKind::Returned { label: label() });
        }
        stage.check(oracles.on_accepted(self.node, &call.request, &agreed));
        self.go_on(stage);
    }
}
