//! An observer that counts events and runs a few cheap checks.

use std::collections::BTreeMap;

use synod_base::{Revision, Ticket, Time};
use synod_record::{CallOutcome, ClientId, Observation, Observer, Violation};

#[derive(Debug, Default)]
pub(crate) struct CountingObserver {
    pub(crate) invoked: u64,
    pub(crate) returned: u64,
    pub(crate) done: u64,
    pub(crate) started: u64,
    pub(crate) crashed: u64,
    pub(crate) lost: u64,
    pub(crate) released: u64,
    pub(crate) events: u64,
    pub(crate) damaged: u64,
    /// The next revision that each client's watch expects.
    watches: BTreeMap<ClientId, Revision>,
    issued: BTreeMap<(u64, u8), Ticket>,
}

impl Observer for CountingObserver {
    fn observe(&mut self, _: Time, observation: &Observation<'_>) -> Result<(), Violation> {
        match observation {
            Observation::Crashed { member, is_damaged } => {
                self.crashed += 1;
                self.damaged += u64::from(*is_damaged);
                self.issued.retain(|(id, _), _| *id != member.get());
            }
            Observation::DiskIssued { member, job } => {
                let newest = self.issued.entry((member.get(), job.lane as u8)).or_default();
                assert!(job.ticket > *newest, "tickets must increase within a lane");
                *newest = job.ticket;
            }
            Observation::Invoked { .. } => self.invoked += 1,
            Observation::Lost { .. } => self.lost += 1,
            Observation::Released { .. } => self.released += 1,
            Observation::Returned { outcome, .. } => {
                self.returned += 1;
                let is_done = !matches!(outcome, CallOutcome::Unknown | CallOutcome::Failed(_));
                self.done += u64::from(is_done);
            }
            Observation::Started { .. } => self.started += 1,
            Observation::WatchBatch { client, events, revision } => {
                self.events += events.len() as u64;
                let next = self.watches.get_mut(client).expect("a watch begins before it delivers");
                assert!(events.iter().all(|event| event.kv.mod_revision >= *next));
                *next = revision.next();
            }
            Observation::WatchFrom { client, from }
            | Observation::WatchOpened { client, start: from } => {
                self.watches.insert(*client, *from);
            }
            _ => {}
        }
        Ok(())
    }
}
