//! An observer that counts events and runs a few cheap checks.

use std::collections::BTreeMap;

use synod_base::{Revision, Ticket, Time};
use synod_record::{CallOutcome, ClientId, Observation, Observer, Violation};

#[derive(Debug, Default)]
pub(crate) struct CountingObserver {
    pub(crate) calls_invoked: u64,
    pub(crate) calls_returned: u64,
    pub(crate) calls_succeeded: u64,
    pub(crate) member_starts: u64,
    pub(crate) crashes: u64,
    pub(crate) members_lost: u64,
    pub(crate) messages_sent: u64,
    pub(crate) watch_events: u64,
    pub(crate) damaging_crashes: u64,
    /// The next revision that each client's watch expects.
    watches: BTreeMap<ClientId, Revision>,
    last_disk_tickets: BTreeMap<(u64, u8), Ticket>,
}

impl Observer for CountingObserver {
    fn observe(&mut self, _: Time, observation: &Observation<'_>) -> Result<(), Violation> {
        match observation {
            Observation::Crashed { member, is_damaged } => {
                self.crashes += 1;
                self.damaging_crashes += u64::from(*is_damaged);
                self.last_disk_tickets.retain(|(id, _), _| *id != member.get());
            }
            Observation::DiskIssued { member, job } => {
                let newest =
                    self.last_disk_tickets.entry((member.get(), job.lane as u8)).or_default();
                assert!(job.ticket > *newest, "tickets must increase within a lane");
                *newest = job.ticket;
            }
            Observation::Invoked { .. } => self.calls_invoked += 1,
            Observation::Lost { .. } => self.members_lost += 1,
            Observation::Released { .. } => self.messages_sent += 1,
            Observation::Returned { outcome, .. } => {
                self.calls_returned += 1;
                let is_done = !matches!(outcome, CallOutcome::Unknown | CallOutcome::Failed(_));
                self.calls_succeeded += u64::from(is_done);
            }
            Observation::Started { .. } => self.member_starts += 1,
            Observation::WatchBatch { client, events, revision } => {
                self.watch_events += events.len() as u64;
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
