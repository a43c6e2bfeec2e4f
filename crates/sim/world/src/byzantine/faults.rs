//! Carrying out the script's faults. Those that concern files or leadership mean nothing here.

use std::time::Duration;

use synod_record::{CrashRetention, Fault, Lie, NodeId, TraceEventKind};

use super::cluster::Cluster;
use super::stage::{Happening, Job};
use super::twins::Side;
use crate::keyed::About;
use crate::world::faults::{lasting, told};

impl Cluster<'_> {
    pub(super) fn on_fault(&mut self, fault: usize) {
        let script = self.stage.script;
        let what = &script.faults[fault].item;
        if self.judge.is_healed() {
            return;
        }
        if let Some(for_us) = lasting(what) {
            self.stage.after(Duration::from_micros(for_us), Happening::FaultEnds { fault });
        }
        self.tell_fault(what, "");
        if self.carry_out(fault, what).is_none() {
            self.stage.stats.skipped += 1;
        }
    }

    pub(super) fn on_fault_end(&mut self, fault: usize) {
        let script = self.stage.script;
        let what = &script.faults[fault].item;
        self.tell_fault(what, " ends");
        self.liars.end(fault);
        if let Fault::Lie { member, lie: Lie::Twins { .. }, .. } = what
            && let Some(place) = self.place(*member, Side::Second)
        {
            self.stage.twins.remove(*member);
            self.retire(place);
        }
    }

    /// `None` if the fault concerns nobody.
    fn carry_out(&mut self, fault: usize, what: &Fault) -> Option<()> {
        let now = self.stage.now;
        let until = |for_us: &u64| now + Duration::from_micros(*for_us);
        match what {
            Fault::ClockJump { member, by_us } => {
                let place = self.place(*member, Side::First)?;
                let mut clock = self.hosts[place].clock;
                clock.jump(*by_us);
                self.hosts[place].set_clock(&mut self.stage, clock);
            }
            Fault::Crash { member, keep, down_us } => {
                let place = self.place(*member, Side::First)?;
                self.hosts[place].process.as_ref()?;
                self.crash(place, *keep);
                self.hosts[place].schedule(&mut self.stage, until(down_us), Job::Open);
            }
            Fault::DiskStuck { member, for_us } => {
                let place = self.place(*member, Side::First)?;
                self.hosts[place].disk.stuck = until(for_us);
            }
            Fault::FaultyClient { trick } => self.faulty_client.begin(&mut self.stage, *trick),
            Fault::Lie { member, lie: Lie::Twins { period_us, is_blank }, .. } => {
                self.add_twin(*member, *period_us, *is_blank)?;
            }
            Fault::Lie { member, lie, .. } => self.liars.begin(fault, *member, lie.clone()),
            Fault::Link { from, to, state, for_us } => {
                self.stage.network.set_link(*from, *to, *state, until(for_us));
            }
            Fault::Operator(order) => self.operator.on_order(&mut self.stage, order.clone()),
            Fault::Partition { groups, for_us } => {
                self.stage.network.partition(groups, until(for_us));
            }
            Fault::Pause { member, for_us } => {
                let place = self.place(*member, Side::First)?;
                self.hosts[place].paused = until(for_us);
            }
            _ => return None,
        }
        Some(())
    }

    pub(super) fn crash(&mut self, place: usize, keep: CrashRetention) {
        let host = &mut self.hosts[place];
        let (number, life) = (u64::from(host.number), u64::from(host.life));
        host.disk.crash(keep, &mut self.stage.keyed.dice(About::Crash, number, life));
        host.process = None;
        host.life += 1;
        self.stage.stats.crashes += 1;
    }

    pub(super) fn retire(&mut self, place: usize) {
        self.crash(place, CrashRetention::All);
        self.hosts[place].is_retired = true;
    }

    fn add_twin(&mut self, member: NodeId, period_us: u64, is_blank: bool) -> Option<()> {
        let first = self.place(member, Side::First).filter(|_| !self.stage.twins.has(member))?;
        let (key, disk) = (self.hosts[first].key, self.hosts[first].disk.clone());
        let twin = self.add_host(member);
        (twin.copy, twin.key) = (Side::Second, key);
        if !is_blank {
            twin.disk = disk;
        }
        self.stage.twins.add(member, period_us);
        Some(())
    }

    fn tell_fault(&mut self, what: &Fault, ends: &str) {
        if self.stage.tape.tells() {
            let (node, label) = told(what, ends);
            self.stage.tell(node, || TraceEventKind::Fault { label });
        }
    }
}
