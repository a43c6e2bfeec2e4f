//! Follows the bytes of an HTTP/1.1 connection and says which may be handed on.
//!
//! The inspector sees everything a client sends before the HTTP library does. It releases a head
//! only once it is whole and keeps every rule of [`inspect_head`], then the body by its framing,
//! then the next head, so that both always agree where a request ends. After a refusal nothing is
//! released any more.

use crate::chunked::ChunkedScanner;
use crate::find::find;
use crate::{BadRequestError, BodyLength, HeadLimits, inspect_head};

/// The state of one connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Http1Inspector {
    state: InspectorState,
    limits: HeadLimits,
    head_count: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum InspectorState {
    /// Unreleased bytes before `line` hold whole lines, those before `seen` were searched.
    Head {
        line_start: usize,
        searched: usize,
    },
    FixedBody(u64),
    Chunked(ChunkedScanner),
    AwaitingUpgrade,
    Tunnel,
    Rejected(InspectorStatus),
}

/// What comes after the released bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InspectorStatus {
    /// More bytes are needed to say more.
    NeedMore,
    /// Nothing, until the request's answer is known: [`Http1Inspector::accept_upgrade`] or
    /// [`Http1Inspector::decline_upgrade`].
    AwaitingUpgrade,
    /// Nothing ever: the request whose head begins here is refused.
    InvalidHead(BadRequestError),
    /// Nothing ever: the body being released is malformed.
    InvalidBody(BadRequestError),
}

impl Http1Inspector {
    /// At the start of a connection.
    #[must_use]
    pub fn new(limits: HeadLimits) -> Self {
        Self { state: InspectorState::Head { line_start: 0, searched: 0 }, limits, head_count: 0 }
    }

    /// How many heads were released.
    #[must_use]
    pub fn head_count(&self) -> u64 {
        self.head_count
    }

    /// Whether the next byte begins a request.
    #[must_use]
    pub fn is_between_requests(&self) -> bool {
        matches!(self.state, InspectorState::Head { .. })
    }

    /// Looks at `bytes`: all that were received and not yet released. Returns how many of them may
    /// be released now, and what comes next. The rest must be shown again with what follows it.
    pub fn inspect(&mut self, bytes: &[u8]) -> (usize, InspectorStatus) {
        let mut released = 0;
        loop {
            let rest = &bytes[released..];
            match self.step(rest) {
                Ok(Some(count)) => released += count,
                Ok(None) if matches!(self.state, InspectorState::AwaitingUpgrade) => {
                    return (released, InspectorStatus::AwaitingUpgrade);
                }
                Ok(None) if self.is_between_requests() => {
                    return (released, InspectorStatus::NeedMore);
                }
                Ok(None) => return (bytes.len(), InspectorStatus::NeedMore),
                Err(error) => {
                    let status = match self.state {
                        InspectorState::Rejected(status) => status,
                        InspectorState::Head { .. } => InspectorStatus::InvalidHead(error),
                        _ => InspectorStatus::InvalidBody(error),
                    };
                    self.state = InspectorState::Rejected(status);
                    return (released, status);
                }
            }
        }
    }

    /// The held request was answered with 101: every byte from here on is released.
    pub fn accept_upgrade(&mut self) {
        self.resolve_upgrade(InspectorState::Tunnel);
    }

    /// The held request was answered otherwise: what follows it is the next request.
    pub fn decline_upgrade(&mut self) {
        self.resolve_upgrade(InspectorState::Head { line_start: 0, searched: 0 });
    }

    fn resolve_upgrade(&mut self, state: InspectorState) {
        if matches!(self.state, InspectorState::AwaitingUpgrade) {
            self.state = state;
        }
    }

    /// One head or body: `Some(n)` when it is complete after `n` bytes, `None` when it is not.
    fn step(&mut self, bytes: &[u8]) -> Result<Option<usize>, BadRequestError> {
        match &mut self.state {
            InspectorState::Head { line_start, searched } => {
                let Some(end) = find_head_end(bytes, line_start, searched)? else {
                    let is_too_large = bytes.len() > self.limits.head_size_max;
                    return if is_too_large {
                        Err(BadRequestError::HeadersTooLarge)
                    } else {
                        Ok(None)
                    };
                };
                let head = inspect_head(strip_leading_crlf(&bytes[..end]), self.limits)?;
                self.head_count += 1;
                self.state = match head.body {
                    _ if head.is_websocket => InspectorState::AwaitingUpgrade,
                    BodyLength::Chunked => InspectorState::Chunked(ChunkedScanner::new()),
                    BodyLength::Exactly(0) => InspectorState::Head { line_start: 0, searched: 0 },
                    BodyLength::Exactly(length) => InspectorState::FixedBody(length),
                };
                Ok(Some(end))
            }
            InspectorState::FixedBody(remaining) => {
                let available = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
                if available < *remaining {
                    *remaining -= available;
                    return Ok(None);
                }
                let count = usize::try_from(*remaining).unwrap_or(usize::MAX);
                self.state = InspectorState::Head { line_start: 0, searched: 0 };
                Ok(Some(count))
            }
            InspectorState::Chunked(body) => {
                let end = body.advance(bytes)?;
                if end.is_some() {
                    self.state = InspectorState::Head { line_start: 0, searched: 0 };
                }
                Ok(end)
            }
            InspectorState::AwaitingUpgrade | InspectorState::Tunnel => Ok(None),
            InspectorState::Rejected(
                InspectorStatus::InvalidHead(error) | InspectorStatus::InvalidBody(error),
            ) => Err(*error),
            InspectorState::Rejected(
                InspectorStatus::NeedMore | InspectorStatus::AwaitingUpgrade,
            ) => {
                unreachable!("only refusals are kept as such")
            }
        }
    }
}

/// The end of the first empty line, searching only what was not searched before. A bare line feed
/// is refused at once: a client that sends them would wait for an answer to what never ends.
fn find_head_end(
    bytes: &[u8],
    line_start: &mut usize,
    searched: &mut usize,
) -> Result<Option<usize>, BadRequestError> {
    while let Some(offset) = find(b'\n', &bytes[*searched..]) {
        let line_feed = *searched + offset;
        if line_feed == *line_start || bytes[line_feed - 1] != b'\r' {
            return Err(BadRequestError::BareLineFeed);
        }
        let is_empty = line_feed - 1 == *line_start;
        let is_first = *line_start == 0;
        *line_start = line_feed + 1;
        *searched = line_feed + 1;
        if is_empty && !is_first {
            return Ok(Some(line_feed + 1));
        }
    }
    *searched = bytes.len();
    Ok(None)
}

/// One empty line before the request line is forgiven (RFC 9112 §2.2).
fn strip_leading_crlf(head: &[u8]) -> &[u8] {
    head.strip_prefix(b"\r\n").unwrap_or(head)
}

#[cfg(test)]
mod tests;
