//! Reads of ranges. A long one takes several steps.

use alloc::collections::VecDeque;
use core::mem;

use synod_base::{KeyspaceId, Revision, Time};
use synod_keyspace::{KeyRange, Keyspaces, RangeRequest, RangeScan};

use crate::outbox::Outbox;
use crate::output::{Answer, Error};
use crate::request::Token;

/// Keys that are looked at in one step: well below a millisecond.
const KEYS_MAX: usize = 10_000;

/// Ranges that take several steps. Each has one in turn, so that neither writes nor short reads wait
/// for a long one.
#[derive(Debug, Default)]
pub(crate) struct Scans {
    scans: VecDeque<(Token, RangeScan)>,
    due: Time,
}

impl Scans {
    /// Those who wait, given up.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Token> + use<> {
        mem::take(&mut self.scans).into_iter().map(|(token, _)| token)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.scans.is_empty()
    }

    /// When the next one goes on.
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        (!self.scans.is_empty()).then_some(self.due)
    }

    /// Where each reads, and from which revision on it needs the history.
    pub(crate) fn needs(&self) -> impl Iterator<Item = (KeyspaceId, Revision)> {
        self.scans.iter().map(|(_, scan)| scan.required_history())
    }
}

/// Answers ranges. Each method tells whether the history that scans need may have changed.
pub(crate) struct Scanner<'a, M> {
    pub(crate) scans: &'a mut Scans,
    pub(crate) keyspaces: &'a Keyspaces,
    pub(crate) out: &'a mut Outbox<M>,
}

impl<M> Scanner<'_, M> {
    pub(crate) fn read(&mut self, now: Time, token: Token, request: RangeRequest) -> bool {
        if matches!(request.range, KeyRange::Key(_)) {
            let result = self.keyspaces.range(&request);
            self.out.reply(token, result.map(Answer::Range).map_err(Error::Refused));
            return false;
        }
        match self.keyspaces.scan(request) {
            Ok(scan) => self.read_on(now, token, scan),
            Err(error) => {
                self.out.reply(token, Err(Error::Refused(error)));
                false
            }
        }
    }

    /// The scan whose turn it is goes on. After the last one, what was kept for them may go.
    pub(crate) fn on_timeout(&mut self, now: Time) -> bool {
        let Some((token, scan)) = self.scans.scans.pop_front() else { return false };
        self.read_on(now, token, scan) || self.scans.is_empty()
    }

    fn read_on(&mut self, now: Time, token: Token, mut scan: RangeScan) -> bool {
        match self.keyspaces.continue_scan(&mut scan, KEYS_MAX) {
            Ok(Some(response)) => self.out.reply(token, Ok(Answer::Range(response))),
            Ok(None) => {
                self.scans.scans.push_back((token, scan));
                self.scans.due = now;
                return true;
            }
            Err(error) => self.out.reply(token, Err(Error::Refused(error))),
        }
        false
    }
}
