//! What is kept about all remembered requests together: their digest and the bytes of answers.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_base::{Bytes, ClientId, Digest, Encode, LogIndex, Time, mark};

use crate::codec::encode_result;
use crate::{ApplyEffects, Error};

/// A longer answer is not kept: its request counts as done, without an answer.
const RESPONSE_LEN_MAX: usize = 16 << 10;
/// What an answer is counted with beside its bytes.
const RESPONSE_OVERHEAD: u64 = 128;

/// Client and sequence number.
pub(crate) type ReplyKey = (ClientId, u64);

/// A request that was done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CachedReply {
    pub(crate) sequence: u64,
    /// The entry that did it.
    pub(crate) index: LogIndex,
    /// The encoded answer, unless it is forgotten.
    pub(crate) response: Option<Bytes>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct SessionAccounting {
    digest: Digest,
    /// The replies with an answer, oldest first.
    responses: BTreeMap<LogIndex, ReplyKey>,
    response_bytes: u64,
    scratch: Vec<u8>,
}

impl SessionAccounting {
    /// The digest of all sessions and replies.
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

    /// Makes the reply that remembers an answer, and adds it.
    pub(super) fn make_reply(
        &mut self,
        (client, sequence): ReplyKey,
        index: LogIndex,
        result: &Result<ApplyEffects, Error>,
    ) -> CachedReply {
        // The answer is encoded at its place in the item, which is hashed next.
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
            mark!(KeyspaceAnswerTooLong);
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

    /// The reply with the oldest answer, when all answers together exceed `bytes_max`.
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
