//! New clusters that are forced or restored from a member's data, at any moment of its life.
//!
//! A new cluster has another id, so it exchanges no message with the old one. It is begun on a disk of its own and
//! shown to the oracles, and the old cluster goes on.

use synod_record::{CrashRetention, Observation, Successor, TraceEventKind};

use crate::drive::Drive;
use crate::guest::Guest;
use crate::keyed::About;
use crate::world::World;

impl<G: Guest> World<'_, G> {
    pub(crate) fn force(&mut self, number: u32, keep: CrashRetention) -> bool {
        let mut dice = self.hub.keyed.dice(About::Crash, u64::from(number) << 33, 0);
        let mut drive = Drive::default();
        drive.model = self.member(number).drive.model.clone();
        drive.crash(keep, &mut dice);
        let script = self.hub.script;
        self.succeed(number, || G::force(drive.model, script))
    }

    pub(crate) fn restore(&mut self, number: u32) -> bool {
        let (disk, script) = (self.member(number).drive.model.clone(), self.hub.script);
        self.succeed(number, || G::restore(&disk, script))
    }

    /// The oracles know what a member holds only while it is up and nothing of it was damaged.
    fn succeed(
        &mut self,
        number: u32,
        begin: impl FnOnce() -> Option<Result<Successor, String>>,
    ) -> bool {
        let member = self.member(number);
        let is_sound = member.damaged.is_none() && !member.may_refuse && member.rotten.is_none();
        let Some(guest) = member.guest.as_ref().filter(|_| is_sound && !member.was_alone) else {
            return false;
        };
        let (member, revision) = (member.id(), guest.revision());
        self.at_work = Some(number);
        let successor = begin();
        self.at_work = None;
        let Some(successor) = &successor else { return false };
        self.hub.tell(number, None, || TraceEventKind::Fault {
            label: "a new cluster has begun".into(),
        });
        self.hub.observe(&Observation::SuccessorStarted { member, revision, successor });
        true
    }
}
