//! A connection's consecutive writes, which the store applies as one command.

use std::collections::VecDeque;

use synod_base::{Revision, Time};
use synod_znode::{ErrorCode, TreeWrite, WriteError, WriteResult};

use super::client_io::{ClientIo, QueuedRequest, RequestOrigin};
use crate::wire::{Request, ResponseHeader, WatchEvent, write_multi_results, write_op_result};

/// A batch ends at this many writes, or after the write that reaches this size.
const WRITES_MAX: usize = 256;
const BYTES_MAX: usize = 512 << 10;

#[derive(Debug, Default)]
pub(super) struct WriteBatch {
    requests: Vec<(RequestOrigin, ResponseForm)>,
    pub(super) results: Option<Vec<WriteResult>>,
    /// Events wait for the results, so that the client gets both in the order of their zxids.
    pub(super) held_events: VecDeque<WatchEvent>,
}

#[derive(Debug, PartialEq)]
enum ResponseForm {
    CloseSession,
    /// Has the opcode of each operation.
    Multi(Vec<i32>),
    Single(i32),
}

impl WriteBatch {
    /// Takes the writes at the front of the queue. Returns them with their size on the wire.
    pub(super) fn take(io: &mut ClientIo, now: Time) -> Option<(Self, Vec<TreeWrite>, usize)> {
        let is_write = |queued: &QueuedRequest| {
            matches!(
                queued.request,
                Ok(Request::CloseSession | Request::Multi(_) | Request::Write(_))
            )
        };
        let (mut batch, mut writes, mut bytes) = (Self::default(), Vec::new(), 0);
        while writes.len() < WRITES_MAX
            && bytes < BYTES_MAX
            && !batch.closes_session()
            && let Some(QueuedRequest { origin, request, len }) = io.dequeue_if(now, is_write)
        {
            let (form, write) = match request {
                Ok(Request::Multi(ops)) => {
                    let (opcodes, ops) = ops.into_iter().map(|op| (op.opcode, op.op)).unzip();
                    (ResponseForm::Multi(opcodes), TreeWrite::Ops(ops))
                }
                Ok(Request::Write(op)) => {
                    (ResponseForm::Single(op.opcode), TreeWrite::Ops(vec![op.op]))
                }
                _ => (ResponseForm::CloseSession, TreeWrite::CloseSession),
            };
            batch.requests.push((origin, form));
            writes.push(write);
            bytes += len;
        }
        (!writes.is_empty()).then_some((batch, writes, bytes))
    }

    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn closes_session(&self) -> bool {
        self.requests.last().is_some_and(|(_, form)| *form == ResponseForm::CloseSession)
    }

    /// Returns the revision that the mirror must reach before the responses are sent.
    pub(super) fn last_zxid(&self) -> Option<Revision> {
        Some(self.results.as_ref()?.last()?.zxid)
    }

    /// Sends the responses and the held events.
    pub(super) fn respond(&mut self, io: &mut ClientIo, now: Time) {
        for ((origin, form), result) in self.requests.iter().zip(self.results.iter().flatten()) {
            while let Some(event) = self.held_events.front()
                && event.zxid <= Some(result.zxid)
            {
                io.send_event(event);
                self.held_events.pop_front();
            }
            write_response(&mut io.output, origin.xid, form, result);
            io.count_response(now, *origin);
        }
        self.held_events.drain(..).for_each(|event| io.send_event(&event));
    }
}

fn write_response(output: &mut Vec<u8>, xid: i32, form: &ResponseForm, result: &WriteResult) {
    let header = ResponseHeader::ok(xid, result.zxid);
    let is_about_session = |error: &WriteError| {
        matches!(error.code, ErrorCode::SessionExpired | ErrorCode::SessionMoved)
    };
    match (form, &result.outcome) {
        (ResponseForm::Multi(opcodes), outcome)
            if !outcome.as_ref().is_err_and(is_about_session) =>
        {
            write_multi_results(&mut header.start(output), opcodes, outcome);
        }
        (_, Err(error)) => drop(header.with_error(error.code).start(output)),
        (ResponseForm::Single(opcode), Ok(results)) => {
            let mut out = header.start(output);
            results.iter().for_each(|result| write_op_result(&mut out, *opcode, result));
        }
        (ResponseForm::CloseSession | ResponseForm::Multi(_), Ok(_)) => drop(header.start(output)),
    }
}
