//! Simulates disaster recovery: starts a new cluster (a successor) from one member's disk or
//! backup, at any point of a run.
//!
//! A successor has a different id, so it exchanges no messages with the old cluster. It starts on
//! its own disk and is checked by the oracles, while the old cluster keeps running.

use synod_record::{CrashRetention, Observation, Successor, TraceEventKind};

use crate::drive::SimDrive;
use crate::keyed_rng::RngDomain;
use crate::node::SimNode;
use crate::world::World;

impl<G: SimNode> World<'_, G> {
    pub(crate) fn force_new_cluster(&mut self, number: u32, retention: CrashRetention) -> bool {
        let mut rng = self.ctx.rngs.rng(RngDomain::Crash, u64::from(number) << 33, 0);
        let mut drive = SimDrive::default();
        drive.model = self.member(number).drive.model.clone();
        drive.crash(retention, &mut rng);
        let script = self.ctx.script;
        self.start_successor(number, || G::force(drive.model, script))
    }

    pub(crate) fn restore_new_cluster(&mut self, number: u32) -> bool {
        let (disk, script) = (self.member(number).drive.model.clone(), self.ctx.script);
        self.start_successor(number, || G::restore(&disk, script))
    }

    /// Starts the new cluster and returns whether it did. Skips a member that is down or may be
    /// damaged, because the oracles cannot predict its data.
    fn start_successor(
        &mut self,
        number: u32,
        start: impl FnOnce() -> Option<Result<Successor, String>>,
    ) -> bool {
        let member = self.member(number);
        let is_intact = member.damaged_until.is_none()
            && !member.may_refuse_start
            && member.corrupt_snapshot.is_none();
        let Some(node) = member.node.as_ref().filter(|_| is_intact && !member.was_sole_voter)
        else {
            return false;
        };
        let (member, revision) = (member.id(), node.revision());
        self.active_member = Some(number);
        let successor = start();
        self.active_member = None;
        let Some(successor) = &successor else { return false };
        self.ctx.trace(number, None, || TraceEventKind::Fault {
            label: "a new cluster has started".into(),
        });
        self.ctx.observe(&Observation::SuccessorStarted { member, revision, successor });
        true
    }
}
