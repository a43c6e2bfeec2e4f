//! Checks that each lane's disk jobs complete exactly once, in the order of issue. This tests the
//! simulator itself, because members and other oracles rely on that order.

use std::collections::{BTreeMap, VecDeque};

use synod_base::{MemberId, Ticket};
use synod_record::Observation;
use synod_replica::DiskLane;

use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

/// Tracks the jobs in flight.
#[derive(Debug, Default)]
pub(crate) struct DiskOrderOracle {
    log: BTreeMap<MemberId, VecDeque<Ticket>>,
    snapshot: BTreeMap<MemberId, VecDeque<Ticket>>,
}

impl Oracle for DiskOrderOracle {
    const NAME: &'static str = "disk-order";

    fn observe(
        &mut self,
        _: &OracleContext<'_>,
        observation: &Observation<'_>,
    ) -> Result<(), OracleError> {
        match *observation {
            Observation::DiskIssued { member, job } => {
                let jobs = self.jobs(member, job.lane);
                if jobs.back().is_some_and(|last| *last >= job.ticket) {
                    let name = member_name(member);
                    let message = format!("{name} issued {:?} job {} late", job.lane, job.ticket);
                    return Err(OracleError::member(member, message));
                }
                jobs.push_back(job.ticket);
            }
            Observation::DiskDone { member, lane, ticket }
            | Observation::DiskFailed { member, lane, ticket } => {
                let first = self.jobs(member, lane).pop_front();
                if first != Some(ticket) {
                    let name = member_name(member);
                    let message = format!("{lane:?} job {ticket} of {name} completed out of order");
                    return Err(OracleError::member(member, message));
                }
            }
            Observation::Crashed { member, .. }
            | Observation::Wiped { member }
            | Observation::Lost { member } => {
                self.log.remove(&member);
                self.snapshot.remove(&member);
            }
            _ => (),
        }
        Ok(())
    }
}

impl DiskOrderOracle {
    fn jobs(&mut self, member: MemberId, lane: DiskLane) -> &mut VecDeque<Ticket> {
        match lane {
            DiskLane::Log => self.log.entry(member).or_default(),
            DiskLane::Snapshot => self.snapshot.entry(member).or_default(),
        }
    }
}
