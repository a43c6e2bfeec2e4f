//! The end of a run: faults stop, and the cluster has to show that it is well.
//!
//! In safety mode everything heals, and all members must come to the same state. In liveness mode
//! only a core quorum heals; what fails outside of it goes on for ever and must not matter. The
//! second finds what healing hides: a cluster that would never recover by itself.

use std::time::Duration;

use synod_base::{MemberId, Time};
use synod_record::{RunMode, TraceEventKind};

use crate::guest::hub::Happening;
use crate::guest::{Clients, Guest};
use crate::keyed::About;
use crate::network::CLIENTS;
use crate::world::World;

/// How often the end is looked for.
const LOOK_US: u64 = 10_000;

/// Calls that a client still makes of a core, beside the one under way.
const BACKLOG_MAX: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct Judge {
    since: Option<Time>,
    /// In liveness mode, who must make progress.
    core: Vec<u32>,
    has_converged: bool,
    is_over: bool,
    /// The newest term of the core, and when it came up.
    term: (u64, Time),
}

impl Judge {
    /// Whether faults have ended.
    pub(crate) fn is_healed(&self) -> bool {
        self.since.is_some()
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_over
    }

    pub(crate) fn has_converged(&self) -> bool {
        self.has_converged
    }

    pub(crate) fn is_core(&self, number: u32) -> bool {
        self.core.contains(&number)
    }
}

impl<G: Guest> World<'_, G> {
    pub(crate) fn on_judge(&mut self) {
        let Some(since) = self.judge.since else {
            self.judge.since = Some(self.hub.now);
            self.judge.term = (0, self.hub.now);
            self.heal();
            return self.hub.after_us(LOOK_US, Happening::Judge);
        };
        // Who was removed goes on for a while only; nobody asks it for anything any more.
        if self.operators.is_idle() {
            self.retire_strangers();
        }
        if self.is_hopeless() {
            self.judge.is_over = true;
            return;
        }
        if self.has_come_to_rest() {
            self.judge.has_converged = true;
            self.judge.is_over = true;
            return;
        }
        let tuning = &self.hub.script.tuning;
        let bound_us =
            60_000_000 + 100 * tuning.election_timeout_us + 20 * tuning.client_timeout_us;
        if self.hub.now.since(since) > Duration::from_micros(bound_us) {
            let what = self.complaint();
            return self.hub.fail("liveness", self.judge.core.clone(), what);
        }
        self.hub.after_us(LOOK_US, Happening::Judge);
    }

    /// Ends the faults, all of them or those of the core.
    fn heal(&mut self) {
        self.hub.tell(0, None, || TraceEventKind::Fault { label: "judgement: faults end".into() });
        self.hub.network.heal();
        self.hub.disk.capacity_bytes = 0;
        self.hub.disk.slow_ppm = 0;
        let is_liveness = self.hub.script.mode == RunMode::Liveness;
        self.judge.core = if is_liveness { self.choose_core() } else { self.living() };
        if is_liveness {
            self.operators.stop();
            // A backlog says nothing about the core, and takes long where calls to others time out.
            for queue in &mut self.queues {
                queue.truncate(BACKLOG_MAX);
            }
        }
        for number in self.living() {
            if self.judge.is_core(number) {
                self.mend_directory(number);
                self.mend(number);
            }
        }
        if is_liveness {
            self.ruin_the_rest();
        }
    }

    fn living(&self) -> Vec<u32> {
        let living = self.members.iter().filter(|member| !member.is_lost);
        living.map(|member| member.number).collect()
    }

    /// Ends what ails a member and starts it if it is down.
    fn mend(&mut self, number: u32) {
        let now = self.hub.now;
        if let Some(other) = self.member(number).swapped {
            self.member(number).swapped = None;
            self.member(other).swapped = None;
            let one = std::mem::take(&mut self.member(number).drive);
            self.member(number).drive = std::mem::replace(&mut self.member(other).drive, one);
        }
        let member = self.member(number);
        member.drive.heal();
        member.late = (0, Time::ZERO);
        member.paused = now;
        if member.is_up() {
            if member.is_due {
                let epoch = member.epoch;
                self.hub.at(now, Happening::Process { member: number, epoch });
            }
        } else {
            self.open_after(number, 0);
        }
        for lane in [synod_replica::DiskLane::Log, synod_replica::DiskLane::Snapshot] {
            let epoch = self.member(number).epoch;
            self.hub.at(now, Happening::Disk { member: number, epoch, lane });
        }
    }

    /// A majority of the voters, in every view of who they are, none of them damaged.
    fn choose_core(&mut self) -> Vec<u32> {
        // What removed members still believe does not count, where it is known that they are.
        let known = self.sure_leader().and_then(|at| self.members[at as usize - 1].membership());
        let counts = |id: MemberId| known.is_none_or(|all| all.members().any(|at| at == id));
        let views: Vec<Vec<MemberId>> = self
            .members
            .iter()
            .filter(|member| !member.is_lost && counts(member.id()))
            .filter_map(|member| member.membership())
            .flat_map(|all| [all.voters().to_vec(), all.outgoing().to_vec()])
            .filter(|half| !half.is_empty())
            .collect();
        if views.is_empty() {
            let majority = self.hub.script.members as usize / 2 + 1;
            return self.shuffled().into_iter().take(majority).collect();
        }
        let order = self.shuffled();
        let is_sound = |number: &u32| self.members[*number as usize - 1].damaged.is_none();
        let (sound, damaged): (Vec<u32>, Vec<u32>) = order.into_iter().partition(is_sound);
        let mut core: Vec<u32> = Vec::new();
        for number in sound.into_iter().chain(damaged) {
            let id = MemberId::new(u64::from(number));
            let has = |half: &Vec<MemberId>, also: Option<MemberId>| {
                let count = half.iter().filter(|voter| {
                    let number = u32::try_from(voter.get()).unwrap_or(0);
                    core.contains(&number) || also == Some(**voter)
                });
                count.count() * 2 > half.len()
            };
            if views.iter().any(|half| half.contains(&id) && !has(half, None)) {
                core.push(number);
            }
        }
        core.sort_unstable();
        core
    }

    fn shuffled(&self) -> Vec<u32> {
        let mut dice = self.hub.keyed.dice(About::Core, 0, 0);
        let mut numbers = self.living();
        for at in (1..numbers.len()).rev() {
            let other = usize::try_from(dice.below(at as u64 + 1)).expect("a few members");
            numbers.swap(at, other);
        }
        numbers
    }

    /// What is outside the core fails for good, in one way or the other.
    fn ruin_the_rest(&mut self) {
        let mut dice = self.hub.keyed.dice(About::Core, 1, 0);
        let core = self.judge.core.clone();
        for number in self.living() {
            if core.contains(&number) {
                continue;
            }
            let (hears, speaks) = match dice.below(4) {
                0 => {
                    self.crash(number, synod_record::CrashRetention::All, false);
                    // Whatever would have started it is of another life.
                    self.member(number).epoch += 1;
                    self.hub.tell(number, None, || TraceEventKind::Fault {
                        label: "crash for good".into(),
                    });
                    continue;
                }
                1 => (false, true),
                2 => (true, false),
                _ => (false, false),
            };
            let label = match (hears, speaks) {
                (true, false) => "heard no more",
                (false, true) => "deaf for good",
                _ => "cut off for good",
            };
            self.hub.tell(number, None, || TraceEventKind::Fault { label: label.into() });
            // A client that is still heard there would wait for a watch that stands still.
            for client in (0..self.hub.script.clients).map(|client| CLIENTS + client) {
                self.hub.network.sever(client, number);
                self.hub.network.sever(number, client);
            }
            for inner in &core {
                if !hears {
                    self.hub.network.sever(*inner, number);
                }
                if !speaks {
                    self.hub.network.sever(number, *inner);
                }
            }
        }
    }

    /// A sole voter whose disk is gone: that it says so is all that can be asked.
    fn is_hopeless(&self) -> bool {
        let mut living = self.members.iter().filter(|member| !member.is_lost);
        living.all(|member| member.membership().is_none_or(|all| all.members().next().is_none()))
            && self.members.iter().any(|member| member.is_lost)
    }

    fn has_come_to_rest(&mut self) -> bool {
        let calls_wait = self.queues.iter().any(|queue| !queue.is_empty());
        let Some(leader) = self.leader() else { return calls_wait_without_leader::<G>(self) };
        let at = &self.members[leader as usize - 1];
        let standing = at.standing();
        let term = standing.term.get();
        if term != self.judge.term.0 {
            self.judge.term = (term, self.hub.now);
        }
        let revision =
            at.guest.as_ref().map_or(synod_base::Revision::ZERO, |guest| guest.revision());
        if calls_wait || !self.clients.is_at_rest(revision) || !self.operators.is_idle() {
            return false;
        }
        if self.hub.script.mode == RunMode::Liveness {
            let calm_us = 5 * self.hub.script.tuning.election_timeout_us;
            if self.hub.now.since(self.judge.term.1) < Duration::from_micros(calm_us) {
                return false;
            }
        }
        let at = &self.members[leader as usize - 1];
        let membership = at.membership().cloned().unwrap_or_default();
        !membership.is_joint()
            && standing.applied == standing.last
            && self.members.iter().all(|member| {
                let id = member.id();
                let must = membership.members().any(|at| at == id)
                    && (self.hub.script.mode == RunMode::Safety
                        || self.judge.is_core(member.number));
                let found = member.standing();
                !must || member.is_up() && found.applied == standing.applied && !found.is_damaged
            })
    }

    fn complaint(&self) -> String {
        let members: Vec<String> = self
            .members
            .iter()
            .filter(|member| !member.is_lost)
            .map(|member| {
                let standing = member.standing();
                let up = if member.is_up() { standing.role } else { "down" };
                format!(
                    "n{} {up} t{} applied {} of {}",
                    member.number, standing.term, standing.applied, standing.last
                )
            })
            .collect();
        let waiting = self.clients.waiting();
        let operator = if self.operators.is_idle() { "" } else { "; the operator is not done" };
        format!("no rest after healing: {}{waiting}{operator}", members.join(", "))
    }
}

/// Guests without leaders have only calls to wait for.
fn calls_wait_without_leader<G: Guest>(world: &World<'_, G>) -> bool {
    let is_leaderless = world
        .members
        .iter()
        .all(|member| member.guest.as_ref().is_none_or(|guest| guest.membership().is_none()));
    is_leaderless
        && world.members.iter().any(crate::member::Member::is_up)
        && world.queues.iter().all(std::collections::VecDeque::is_empty)
        && world.clients.is_at_rest(synod_base::Revision::ZERO)
}
