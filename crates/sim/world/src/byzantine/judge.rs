//! The end of a run. Accidents stop, and the liars stay.
//!
//! Every honest client must then get its answer in bounded time, each one and not only some. After
//! that, every honest member must catch up with what was executed by then.

use synod_base::Time;
use synod_pbft::Sequence;
use synod_record::{TraceEventKind, Violation};

use super::cluster::Cluster;
use super::host::{self, Host};
use super::oracles::memory;
use super::settings;
use super::stage::{Happening, Job};
use crate::network::CLIENTS;

/// The bound, in longest timeouts. Each of two calls may meet f faulty primaries in a row, and so may
/// each change of the roster.
const PATIENCE: u32 = 16;

#[derive(Default)]
pub(super) struct Judge {
    healed: Option<Time>,
    /// The last batch executed when the last client had its answer.
    goal: Option<Sequence>,
    is_over: bool,
}

impl Judge {
    pub(super) fn is_healed(&self) -> bool {
        self.healed.is_some()
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over
    }
}

impl Cluster<'_> {
    pub(super) fn on_judge(&mut self) {
        let (now, options) = (self.stage.now, self.stage.options);
        if self.judge.healed.is_none() {
            self.heal();
        }
        let healed = *self.judge.healed.get_or_insert(now);
        if self.clients.waiting().next().is_none() && self.operator.is_idle() {
            let goal = *self.judge.goal.get_or_insert(self.oracles.executed());
            let has_it = |host: &Host| host.pbft().is_some_and(|it| it.status().executed >= goal);
            if self.honest().all(has_it) {
                self.judge.is_over = true;
                return self.weigh();
            }
        }
        if now.since(healed) > PATIENCE * options.timeout_max {
            self.stage.check(Err(self.complaint()));
        }
        self.stage.after(options.timeout / 4, Happening::Judge);
    }

    fn heal(&mut self) {
        let stage = &mut self.stage;
        stage.tell(0, || TraceEventKind::Fault {
            label: "judgement: faults end, liars stay".into(),
        });
        stage.network.heal();
        for host in &mut self.hosts {
            if host.is_honest {
                host.set_clock(stage, host::clock(stage, host.number));
            }
            host.schedule(stage, stage.now, Job::Open);
        }
        self.clients.on_healed(stage);
    }

    /// The honest members of the newest roster.
    fn honest(&self) -> impl Iterator<Item = &Host> {
        let roster = &self.oracles.committee().roster;
        let is_listed = |host: &Host| roster.member(settings::id(host.number)).is_some();
        self.hosts.iter().filter(move |host| host.is_honest && is_listed(host))
    }

    /// Weighing takes long, so it is done where a flood has been, and in a few other runs.
    fn weigh(&mut self) {
        if self.liars.have_flooded() || self.stage.script.seed.is_multiple_of(8) {
            let members = self.honest().filter_map(|host| Some((host.number, host.pbft()?)));
            let options = &self.stage.options;
            let verdict = { members }.try_for_each(|(it, pbft)| memory::check(it, pbft, options));
            self.stage.check(verdict);
        }
    }

    fn complaint(&self) -> Violation {
        let standing = |host: &Host| {
            let status = host.pbft().map(synod_pbft::Pbft::status).unwrap_or_default();
            let stage = if status.is_active { "in" } else { "awaits" };
            let (number, epoch, view) = (host.number, status.epoch, status.view);
            format!(
                "n{number} {stage} e{epoch} v{view} at #{} of #{}",
                status.executed, status.stable
            )
        };
        let mut parts: Vec<String> = self.honest().map(standing).collect();
        parts.extend(self.clients.waiting().map(|client| format!("c{} waits", client - CLIENTS)));
        if !self.operator.is_idle() {
            parts.push("the roster does not change".into());
        }
        let what = format!("no rest after healing: {}", parts.join(", "));
        Violation {
            oracle: "liveness",
            message: what,
            nodes: self.honest().map(|it| it.number).collect(),
        }
    }
}
