//! Range reads. A long read takes several steps.

use alloc::collections::VecDeque;
use core::mem;

use synod_base::{KeyspaceId, Revision, Time};
use synod_keyspace::{KeyRange, Keyspaces, RangeRequest, RangeScan};

use crate::outbox::MachineOutbox;
use crate::output::{Error, MachineResponse};
use crate::request::RequestToken;

/// Keys visited per step, which takes well under a millisecond.
const KEYS_MAX: usize = 10_000;

/// Unfinished range reads. They advance round-robin, so that a long one blocks neither writes nor
/// short reads.
#[derive(Debug, Default)]
pub(crate) struct ScanQueue {
    scans: VecDeque<(RequestToken, RangeScan)>,
    due: Time,
}

impl ScanQueue {
    /// Cancels all scans and returns their tokens.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = RequestToken> + use<> {
        mem::take(&mut self.scans).into_iter().map(|(token, _)| token)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.scans.is_empty()
    }

    pub(crate) fn next_timeout(&self) -> Option<Time> {
        (!self.scans.is_empty()).then_some(self.due)
    }

    /// Returns each scan's keyspace and the oldest revision that it needs.
    pub(crate) fn required_history(&self) -> impl Iterator<Item = (KeyspaceId, Revision)> {
        self.scans.iter().map(|(_, scan)| scan.required_history())
    }
}

/// Serves range reads. Each method returns whether the history that scans need may have changed.
pub(crate) struct RangeScanner<'a, M> {
    pub(crate) scans: &'a mut ScanQueue,
    pub(crate) keyspaces: &'a Keyspaces,
    pub(crate) out: &'a mut MachineOutbox<M>,
}

impl<M> RangeScanner<'_, M> {
    pub(crate) fn read(&mut self, now: Time, token: RequestToken, request: RangeRequest) -> bool {
        if matches!(request.range, KeyRange::Key(_)) {
            let result = self.keyspaces.range(&request);
            self.out.reply(token, result.map(MachineResponse::Range).map_err(Error::Rejected));
            return false;
        }
        match self.keyspaces.scan(request) {
            Ok(scan) => self.advance(now, token, scan),
            Err(error) => {
                self.out.reply(token, Err(Error::Rejected(error)));
                false
            }
        }
    }

    /// Advances the next scan. Once the last one finishes, the held history can be released.
    pub(crate) fn on_timeout(&mut self, now: Time) -> bool {
        let Some((token, scan)) = self.scans.scans.pop_front() else { return false };
        self.advance(now, token, scan) || self.scans.is_empty()
    }

    fn advance(&mut self, now: Time, token: RequestToken, mut scan: RangeScan) -> bool {
        match self.keyspaces.continue_scan(&mut scan, KEYS_MAX) {
            Ok(Some(response)) => self.out.reply(token, Ok(MachineResponse::Range(response))),
            Ok(None) => {
                self.scans.scans.push_back((token, scan));
                self.scans.due = now;
                return true;
            }
            Err(error) => self.out.reply(token, Err(Error::Rejected(error))),
        }
        false
    }
}
