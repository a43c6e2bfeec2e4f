//! Splits a request body into consecutive JSON documents.

use bytes::BytesMut;
use futures_util::Stream;
use futures_util::stream::unfold;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use tonic::Status;

use super::codec::from_json;
use crate::Error;

/// Reads JSON messages of one type from a request body.
pub(super) struct DocumentReader {
    descriptor: MessageDescriptor,
    body: Incoming,
    has_ended: bool,
    /// Received bytes that have not been parsed yet.
    buffer: BytesMut,
    /// Finds the end of the first message in `buffer`.
    scanner: JsonScanner,
    /// The size limit of `buffer`.
    max_len: usize,
}

impl DocumentReader {
    pub(super) fn new(descriptor: MessageDescriptor, body: Incoming, max_len: usize) -> Self {
        let (buffer, scanner) = (BytesMut::new(), JsonScanner::default());
        Self { descriptor, body, has_ended: false, buffer, scanner, max_len }
    }

    /// Returns the next message, or `None` at the end of the body.
    pub(super) async fn next(&mut self) -> Result<Option<DynamicMessage>, Status> {
        loop {
            if let Some(end) = self.scanner.find_end(&self.buffer) {
                return self.parse_until(end).map(Some);
            }
            if self.has_ended {
                // Parse a truncated message too, so that the error explains what is missing.
                let is_blank = self.buffer.trim_ascii().is_empty();
                return if is_blank {
                    Ok(None)
                } else {
                    self.parse_until(self.buffer.len()).map(Some)
                };
            }
            self.fill_buffer().await?;
        }
    }

    fn parse_until(&mut self, end: usize) -> Result<DynamicMessage, Status> {
        let message = self.buffer.split_to(end);
        self.scanner = JsonScanner::default();
        from_json(self.descriptor.clone(), &message).map_err(|error| {
            Status::invalid_argument(format!(
                "the body is not a valid {}: {error}",
                self.descriptor.name()
            ))
        })
    }

    /// Returns the remaining messages. The stream ends at the first malformed message.
    pub(super) fn into_stream(self) -> impl Stream<Item = DynamicMessage> + Send {
        unfold(self, |mut documents| async {
            let next = documents.next().await.ok()??;
            Some((next, documents))
        })
    }

    async fn fill_buffer(&mut self) -> Result<(), Status> {
        match self.body.frame().await {
            None => self.has_ended = true,
            Some(Ok(frame)) => {
                let data = frame.into_data().unwrap_or_default();
                if self.buffer.len() + data.len() > self.max_len {
                    return Err(Error::RequestTooLarge.into());
                }
                self.buffer.extend_from_slice(&data);
            }
            Some(Err(error)) => return Err(Status::cancelled(error.to_string())),
        }
        Ok(())
    }
}

/// Finds the end of a JSON object or array, without validating it. Each byte is scanned once,
/// because a message may arrive in many small chunks.
#[derive(Default)]
struct JsonScanner {
    offset: usize,
    /// The number of open brackets.
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl JsonScanner {
    /// Returns the end offset once the value is complete. `buffer` may only grow between calls.
    fn find_end(&mut self, buffer: &[u8]) -> Option<usize> {
        while let Some(byte) = buffer.get(self.offset) {
            self.offset += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' => self.is_escaped = self.is_in_string,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => {}
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' if self.depth > 1 => self.depth -= 1,
                b'}' | b']' => return Some(self.offset),
                _ => {}
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_matching_bracket() {
        for (buffer, end) in [
            (r#" {"a": [{}, "}"]} {}"#, Some(17)),
            (r#"{"\"}": "\\"}x"#, Some(13)),
            ("{}", Some(2)),
            ("}{", Some(1)),
            (r#"{"a": {}"#, None),
            (r#"{"a": "}"#, None),
            (" 7 ", None),
        ] {
            assert_eq!(JsonScanner::default().find_end(buffer.as_bytes()), end, "{buffer}");
            let mut scanner = JsonScanner::default();
            let found =
                (0..=buffer.len()).find_map(|len| scanner.find_end(&buffer.as_bytes()[..len]));
            assert_eq!(found, end, "{buffer}, byte by byte");
        }
    }
}
