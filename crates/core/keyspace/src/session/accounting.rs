//! Tracks the digest of all sessions and the total size of their cached responses.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_base::{Bytes, ClientId, Digest, Encode, LogIndex, Time, mark};

use crate::codec::encode_result;
use crate::{ApplyEffects, Error};

/// Longer responses are not cached, though their requests are still recorded as completed.
const RESPONSE_LEN_MAX: usize = 16 << 10;
/// Bytes charged per cached response, in addition to its length.
const RESPONSE_OVERHEAD: u64 = 128;

/// Client and sequence number.
pub(crate) type ReplyKey = (ClientId, u64);

/// The record of a completed request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CachedReply {
    pub(crate) sequence: u64,
    /// The entry that ran the request.
    pub(crate) index: LogIndex,
    /// The encoded response, unless it was evicted or too long.
    pub(crate) response: Option<Bytes>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct SessionAccounting {
    digest: Digest,
    /// The replies that still have a response, oldest first.
    responses: BTreeMap<LogIndex, ReplyKey>,
    response_bytes: u64,
    scratch: Vec<u8>,
}

impl SessionAccounting {
    pub(super) fn digest(&self) -> Digest {
        self.digest
    }

    pub(super) fn add_session(&mut self, client: ClientId, last_used: Time) {
        session_digest_item(client, last_used, &mut self.scratch);
        self.digest.add(&self.scratch);
    }

    pub(super) fn remove_session(&mut self, client: ClientId, last_used: Time) {
        session_digest_item(client, last_used, &mut self.scratch);
        self.digest.remove(&self.scratch);
    }

    /// Creates the cached reply for `result` and accounts for it.
    pub(super) fn make_reply(
        &mut self,
        (client, sequence): ReplyKey,
        index: LogIndex,
        result: &Result<ApplyEffects, Error>,
    ) -> CachedReply {
        // Encode the response directly into the digest item, to avoid encoding it twice. The five
        // bytes are the `Some` tag and a placeholder for the length, as in `reply_digest_item`.
        let item = &mut self.scratch;
        reply_digest_header(client, sequence, index, item);
        let header_len = item.len();
        item.extend_from_slice(&[1, 0, 0, 0, 0]);
        let start = item.len();
        encode_result(result, item);
        let len = item.len() - start;
        let response = if len <= RESPONSE_LEN_MAX {
            let len = u32::try_from(len).expect("no longer than the limit");
            item[header_len + 1..start].copy_from_slice(&len.to_le_bytes());
            Some(Bytes::from(&item[start..]))
        } else {
            mark!(KeyspaceResponseTooLong);
            item.truncate(header_len);
            item.push(0);
            item.shrink_to(RESPONSE_LEN_MAX);
            None
        };
        self.digest.add(&self.scratch);
        let reply = CachedReply { sequence, index, response };
        self.track_response(client, &reply);
        reply
    }

    pub(super) fn add_reply(&mut self, client: ClientId, reply: &CachedReply) {
        reply_digest_item(client, reply, &mut self.scratch);
        self.digest.add(&self.scratch);
        self.track_response(client, reply);
    }

    pub(super) fn remove_reply(&mut self, client: ClientId, reply: &CachedReply) {
        reply_digest_item(client, reply, &mut self.scratch);
        self.digest.remove(&self.scratch);
        if let Some(response) = &reply.response {
            self.responses.remove(&reply.index);
            self.response_bytes -= weight(response);
        }
    }

    /// Returns the oldest cached response if the total size exceeds `bytes_max`.
    pub(super) fn next_to_evict(&self, bytes_max: u64) -> Option<ReplyKey> {
        let oldest = self.responses.first_key_value().map(|(_, key)| *key);
        oldest.filter(|_| self.response_bytes > bytes_max)
    }

    fn track_response(&mut self, client: ClientId, reply: &CachedReply) {
        if let Some(response) = &reply.response {
            self.response_bytes += weight(response);
            self.responses.insert(reply.index, (client, reply.sequence));
        }
    }
}

fn weight(response: &Bytes) -> u64 {
    response.len() as u64 + RESPONSE_OVERHEAD
}

fn session_digest_item(client: ClientId, last_used: Time, item: &mut Vec<u8>) {
    item.clear();
    item.push(crate::digest::SESSION);
    client.encode(item);
    last_used.encode(item);
}

fn reply_digest_header(client: ClientId, sequence: u64, index: LogIndex, item: &mut Vec<u8>) {
    item.clear();
    item.push(crate::digest::REPLY);
    client.encode(item);
    sequence.encode(item);
    index.encode(item);
}

fn reply_digest_item(client: ClientId, reply: &CachedReply, item: &mut Vec<u8>) {
    reply_digest_header(client, reply.sequence, reply.index, item);
    reply.response.encode(item);
}
