//! Validates the bytes of an HTTP/1.1 connection before hyper sees them.
//!
//! The inspector releases a head only once it is complete and passes [`inspect_head`]. It then
//! releases the body according to its framing, then the next head, so that it and hyper always
//! agree on where a request ends. After an error it releases nothing more.

use crate::chunked::ChunkedScanner;
use crate::find::find;
use crate::{BadRequestError, BodyLength, HeadLimits, inspect_head};

/// The validation state of one connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Http1Inspector {
    state: InspectorState,
    limits: HeadLimits,
    head_count: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum InspectorState {
    /// Reading a head. Both fields are offsets into the unreleased bytes: the start of the current
    /// line, and the end of the part already searched.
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

/// The reason why the inspector stopped releasing bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InspectorStatus {
    NeedMore,
    /// An upgrade request awaits its response. Call [`Http1Inspector::accept_upgrade`] or
    /// [`Http1Inspector::decline_upgrade`] to continue.
    AwaitingUpgrade,
    /// The head after the released bytes is invalid. This status is final.
    InvalidHead(BadRequestError),
    /// The current body is malformed. This status is final.
    InvalidBody(BadRequestError),
}

impl Http1Inspector {
    #[must_use]
    pub fn new(limits: HeadLimits) -> Self {
        Self { state: InspectorState::Head { line_start: 0, searched: 0 }, limits, head_count: 0 }
    }

    /// Returns the number of heads released so far.
    #[must_use]
    pub fn head_count(&self) -> u64 {
        self.head_count
    }

    /// Returns whether the next unreleased byte starts a request.
    #[must_use]
    pub fn is_between_requests(&self) -> bool {
        matches!(self.state, InspectorState::Head { .. })
    }

    /// Inspects `bytes`, which must hold everything received but not yet released. Returns the
    /// number of bytes to release, and the status. The caller passes the rest again in the next
    /// call.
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

    /// Like [`inspect`](Self::inspect), but releases only one head or a part of one body. Returns
    /// `None` while an upgrade awaits its response.
    ///
    /// # Errors
    /// Fails if the head or the body is invalid. The caller must then close the connection.
    pub fn inspect_next(&mut self, bytes: &[u8]) -> Result<Option<usize>, BadRequestError> {
        Ok(match self.step(bytes)? {
            None if self.state == InspectorState::AwaitingUpgrade => None,
            None if self.is_between_requests() => Some(0),
            None => Some(bytes.len()),
            released => released,
        })
    }

    /// Records that the pending upgrade got a 101 response. All further bytes are released
    /// unchecked.
    pub fn accept_upgrade(&mut self) {
        self.resolve_upgrade(InspectorState::Tunnel);
    }

    /// Records that the pending upgrade was declined. The following bytes are the next request.
    pub fn decline_upgrade(&mut self) {
        self.resolve_upgrade(InspectorState::Head { line_start: 0, searched: 0 });
    }

    fn resolve_upgrade(&mut self, state: InspectorState) {
        if matches!(self.state, InspectorState::AwaitingUpgrade) {
            self.state = state;
        }
    }

    /// Scans one head or body. Returns `Some(n)` if it ends after `n` bytes, or `None` if it is
    /// incomplete.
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
                unreachable!("a rejected state always holds an error")
            }
        }
    }
}

/// Returns the offset just past the empty line that ends the head, resuming the previous search.
///
/// A bare line feed is rejected immediately. Otherwise the client would wait for the response to a
/// head that never ends.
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

/// Strips the one empty line that may precede the request line (RFC 9112 §2.2).
fn strip_leading_crlf(head: &[u8]) -> &[u8] {
    head.strip_prefix(b"\r\n").unwrap_or(head)
}

#[cfg(test)]
mod tests;
