//! All clients of a run: how they ask, ask again, and what they make of answers.

use std::rc::Rc;
use std::time::Duration;

use synod_base::{ClientId, Revision};
use synod_keyspace::Command;
use synod_record::{CallOutcome, NodeId, Observation, OpId, Script, StoreCall, TraceEventKind};
use synod_replica::{Error, MachineResponse};

use super::Store;
use super::calls::{Knows, Plan, outcome, plan, refusal};
use super::client::{Client, Phase, UnderWay};
use super::wire::{Ask, Asking, Tell, Telling};
use crate::guest::hub::{Happening, Hub};
use crate::guest::{Clients, Packet};
use crate::keyed::About;
use crate::network::CLIENTS;

/// Timers of watches, as opposed to those of calls.
pub(crate) const WATCH_TIMER: u64 = 1 << 62;

/// Patience that is not doubled any more.
const PATIENCE_US_MAX: u64 = 4_000_000;

/// After an answer that names the leader, and after one that does not.
const REDIRECT_US: u64 = 500;
const LEADERLESS_US: u64 = 15_000;

#[derive(Debug)]
pub(crate) struct StoreClients {
    pub(crate) clients: Vec<Client>,
    pub(crate) timeout_us: u64,
}

type StoreHub<'r> = Hub<'r, Store>;

impl Clients<Store> for StoreClients {
    fn new(script: &Script) -> Self {
        let clients = (0..script.clients).map(|_| Client::default()).collect();
        Self { clients, timeout_us: script.tuning.client_timeout_us.max(1000) }
    }

    fn on_call(&mut self, hub: &mut StoreHub<'_>, op: OpId, call: &StoreCall, retries: bool) {
        let place = usize::try_from(op.0).expect("a place in the script");
        let client = CLIENTS + hub.script.calls[place].item.client;
        hub.tell(client, None, || TraceEventKind::Invoked { label: super::labels::call(call) });
        hub.observe(&Observation::Invoked { client: client - CLIENTS, op, call });
        let me = self.client(client);
        let knows = Knows {
            client: client - CLIENTS,
            knowledge: &me.knowledge,
            lease: match call {
                StoreCall::LeaseKeepAlive { lease }
                | StoreCall::LeaseRevoke { lease }
                | StoreCall::Lock { lease, .. } => me.leases.get(lease).copied(),
                _ => None,
            },
            lock: match call {
                StoreCall::Unlock { key } => me.locks.get(key).copied(),
                _ => None,
            },
        };
        let planned = plan(call, &knows);
        let until = hub.now + Duration::from_micros(self.timeout_us);
        let me = self.client(client);
        me.under_way = Some(UnderWay {
            op,
            call: call.clone(),
            // A watch is always resumed; that is what it is.
            retries: retries || matches!(call, StoreCall::Watch { .. }),
            plan: planned.clone().unwrap_or(Plan::Watch),
            number: 0,
            sequence: 0,
            phase: Phase::Turn,
            tries: 0,
            unanswered: 0,
            until,
        });
        match (planned, call) {
            (Err(why), _) => self.end(hub, client, &CallOutcome::Failed(why)),
            (Ok(Plan::Watch), StoreCall::Watch { credit, span }) => {
                self.begin_watch(hub, client, *credit, *span);
            }
            (Ok(_), _) => self.attempt(hub, client),
        }
    }

    fn on_tell(&mut self, hub: &mut StoreHub<'_>, client: NodeId, from: NodeId, tell: Tell) {
        let me = self.client(client);
        let is_watch = me.watching.as_ref().is_some_and(|watch| watch.number == tell.number);
        if is_watch {
            return self.on_watch_tell(hub, client, from, tell.what);
        }
        let Telling::Answer(result) = tell.what else { return };
        let awaited = |call: &UnderWay| tell.number == call.number && call.phase != Phase::Turn;
        let is_awaited = me.under_way.as_ref().is_some_and(awaited);
        if is_awaited {
            self.on_answer(hub, client, from, *result);
        }
    }

    fn on_timer(&mut self, hub: &mut StoreHub<'_>, client: NodeId, timer: u64) {
        if timer >= WATCH_TIMER {
            return self.on_watch_timer(hub, client, timer);
        }
        let me = self.client(client);
        let Some(call) = &mut me.under_way else { return };
        if timer != call.number {
            return;
        }
        if call.phase != Phase::Turn {
            // Nothing was heard: perhaps another member knows more.
            me.leader = 0;
        }
        if call.retries || call.phase == Phase::Turn && hub.now < call.until {
            return self.attempt(hub, client);
        }
        let outcome = if call.unanswered == 0 {
            CallOutcome::Failed("no member served it in time")
        } else {
            CallOutcome::Unknown
        };
        self.end(hub, client, &outcome);
    }

    fn is_idle(&self, client: NodeId) -> bool {
        self.clients[(client - CLIENTS) as usize].under_way.is_none()
    }

    fn is_at_rest(&self, newest: Revision) -> bool {
        // Nothing happened at the first revision, with which a store begins. A watcher of a span
        // hears nothing of revisions that change only other keys.
        let is_caught_up = |watch: &super::watching::Watching| {
            watch.from > newest || newest.get() <= 1 || watch.span.is_some()
        };
        self.clients.iter().all(|client| {
            client.under_way.is_none() && client.watching.as_ref().is_none_or(is_caught_up)
        })
    }

    fn was_asked(&self, _: u64) -> bool {
        true
    }

    fn waiting(&self) -> String {
        let mut waiting = String::new();
        for (client, at) in self.clients.iter().enumerate() {
            if let Some(call) = &at.under_way {
                waiting += &format!("; c{client} waits for {}", super::labels::call(&call.call));
            } else if let Some(watch) = &at.watching {
                waiting += &format!("; c{client} watches from {}", watch.from);
            }
        }
        waiting
    }
}

impl StoreClients {
    pub(crate) fn client(&mut self, client: NodeId) -> &mut Client {
        &mut self.clients[(client - CLIENTS) as usize]
    }

    /// Asks for the call under way, or for the session that it needs.
    fn attempt(&mut self, hub: &mut StoreHub<'_>, client: NodeId) {
        let timeout_us = self.timeout_us;
        // Some stay with the leader once they know it; others write wherever they come to.
        let is_loyal = hub.keyed.dice(About::Client, u64::from(client) << 8 | 2, 0).below(2) == 0;
        let me = self.client(client);
        me.number += 1;
        let number = me.number;
        let call = me.under_way.as_mut().expect("a call is under way");
        let patience_us = if call.retries {
            patience(timeout_us / 4 + 1, call.tries)
        } else {
            u64::try_from(call.until.since(hub.now).as_micros()).unwrap_or(timeout_us).max(1)
        };
        call.tries += 1;
        call.phase = Phase::Answer;
        call.number = number;
        let (to_leader, what) = match &call.plan {
            Plan::KeepAlive(lease) => (true, Asking::KeepAlive { lease: *lease }),
            Plan::Propose(_) if call.needs_session() && me.session.is_none() => {
                call.phase = Phase::Session;
                let (session, command) = (ClientId::new(0), Rc::new(Command::SessionOpen));
                (is_loyal, Asking::Propose { session, sequence: 0, command })
            }
            Plan::Propose(command) => {
                let session = match me.session {
                    Some(session) if call.needs_session() => session,
                    _ => ClientId::new(0),
                };
                if call.needs_session() && call.sequence == 0 {
                    me.sequence += 1;
                    call.sequence = me.sequence;
                }
                let (sequence, command) = (call.sequence, Rc::clone(command));
                (is_loyal, Asking::Propose { session, sequence, command })
            }
            Plan::Read(request, is_linearizable) => {
                let request = Box::new(request.clone());
                (false, Asking::Read { request, is_linearizable: *is_linearizable })
            }
            Plan::ReadRecords { pick, bytes_max, is_linearizable } => {
                let (pick, bytes_max) = (pick.clone(), *bytes_max);
                (false, Asking::ReadRecords { pick, bytes_max, is_linearizable: *is_linearizable })
            }
            Plan::Watch => unreachable!("watches are asked for otherwise"),
        };
        if call.phase == Phase::Answer {
            call.unanswered += 1;
        }
        let leader = me.leader;
        let to = if to_leader && leader != 0 { leader } else { any_member(hub, client, number) };
        if to_leader {
            self.client(client).leader = to;
        }
        hub.after_us(patience_us, Happening::ClientTimer { client, timer: number });
        hub.send(client, to, Packet::Ask(Ask { number, what }), None);
    }

    fn on_answer(
        &mut self,
        hub: &mut StoreHub<'_>,
        client: NodeId,
        from: NodeId,
        result: Result<MachineResponse, Error>,
    ) {
        let me = self.client(client);
        let call = me.under_way.as_mut().expect("an answer is awaited");
        if call.phase == Phase::Session {
            if let Ok(MachineResponse::Applied(applied)) = &result
                && let synod_keyspace::CommandOutcome::SessionOpened(session) = applied.outcome
            {
                me.session = Some(session);
                me.sequence = 0;
                return self.attempt(hub, client);
            }
            return self.again_after(hub, client, from, result.err().as_ref());
        }
        let error = match result {
            Ok(answer) => {
                let mut outcome = outcome(&call.call, answer);
                if let (Plan::Propose(command), CallOutcome::Written { revision, .. }) =
                    (&call.plan, &mut outcome)
                    && let Command::Compact { revision: compacted, .. } = **command
                {
                    *revision = compacted;
                }
                return self.end(hub, client, &outcome);
            }
            Err(error) => error,
        };
        match error {
            Error::Rejected(synod_keyspace::Error::SessionExpired { .. }) => {
                me.session = None;
                call.sequence = 0;
                if call.unanswered > 1 {
                    return self.end(hub, client, &CallOutcome::Unknown);
                }
                call.unanswered = 0;
                self.attempt(hub, client);
            }
            Error::Rejected(synod_keyspace::Error::ResponseEvicted { .. }) => {
                self.end(hub, client, &CallOutcome::Unknown);
            }
            // Members of the last release are still there, or this one has not heard that they are gone.
            Error::Rejected(synod_keyspace::Error::FeatureLevel { .. }) => {
                call.unanswered -= 1;
                self.again_after(hub, client, from, None);
            }
            Error::Rejected(error) => {
                self.end(hub, client, &CallOutcome::Failed(refusal(&error)));
            }
            Error::TooLarge { .. } => {
                self.end(hub, client, &CallOutcome::Failed("the request is too large"));
            }
            Error::Unknown { .. } if !call.retries => self.end(hub, client, &CallOutcome::Unknown),
            Error::Unknown { .. } => self.again_after(hub, client, from, None),
            // Nothing was done by this attempt.
            error => {
                call.unanswered -= 1;
                self.again_after(hub, client, from, Some(&error));
            }
        }
    }

    /// Tries again a little later, where the answer points to.
    fn again_after(
        &mut self,
        hub: &mut StoreHub<'_>,
        client: NodeId,
        from: NodeId,
        error: Option<&Error>,
    ) {
        let me = self.client(client);
        let call = me.under_way.as_mut().expect("a call is under way");
        call.phase = Phase::Turn;
        me.number += 1;
        let timer = me.number;
        call.number = timer;
        let us = match error {
            Some(Error::NotLeader { leader: Some(leader) }) if leader.get() != u64::from(from) => {
                me.leader = u32::try_from(leader.get()).unwrap_or(0);
                REDIRECT_US
            }
            Some(Error::Busy) => LEADERLESS_US,
            _ => {
                me.leader = 0;
                LEADERLESS_US
            }
        };
        let mut dice = hub.keyed.dice(About::Client, u64::from(client), timer);
        let us = us + dice.below(us);
        hub.after_us(us, Happening::ClientTimer { client, timer });
    }

    pub(crate) fn end(&mut self, hub: &mut StoreHub<'_>, client: NodeId, outcome: &CallOutcome) {
        let me = self.client(client);
        let Some(call) = me.under_way.take() else { return };
        me.learn(&call.call, outcome);
        hub.stats.calls += 1;
        match outcome {
            CallOutcome::Unknown => hub.stats.unknown += 1,
            CallOutcome::Failed(_) => hub.stats.failed += 1,
            _ => {}
        }
        hub.tape.fold(u64::from(client) << 32 ^ call.op.0);
        hub.tell(client, None, || TraceEventKind::Returned {
            label: super::labels::outcome(outcome),
        });
        let (client, op) = (client - CLIENTS, call.op);
        hub.observe(&Observation::Returned { client, op, outcome });
    }
}

/// How long an answer is waited for when so many tries were in vain. It is doubled each time, or
/// answers that are slower could never be heard.
pub(crate) fn patience(first_us: u64, tries: u32) -> u64 {
    (first_us << tries.min(12)).min(PATIENCE_US_MAX.max(first_us))
}

/// Some member that is not gone for good.
pub(crate) fn any_member(hub: &StoreHub<'_>, client: NodeId, number: u64) -> u32 {
    let mut dice = hub.keyed.dice(About::Client, u64::from(client) << 8 | 1, number);
    let mut pick = |members: &[u32]| {
        let place = dice.below(members.len().max(1) as u64);
        members.get(usize::try_from(place).expect("a few members")).copied()
    };
    if hub.script.tuning.clients_stay_near {
        let is_near = |member: &u32| hub.network.zone(*member) == hub.network.zone(client);
        let near: Vec<u32> = hub.addresses.iter().copied().filter(is_near).collect();
        if let Some(member) = pick(&near) {
            return member;
        }
    }
    pick(&hub.addresses).unwrap_or(1)
}
