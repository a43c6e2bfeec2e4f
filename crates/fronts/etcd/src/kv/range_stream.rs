//! Reading many keys in parts, so that neither side holds them all at once.

use std::sync::Arc;

use futures_util::Stream;
use futures_util::stream::unfold;
use prost::Message;
use synod_access::RequiredAccess;
use synod_etcd_proto::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};
use synod_store::{KeyRange, Revision};
use tonic::Status;

use super::range::{access, check, consistency, stored};
use crate::call::{Shared, StreamCall};
use crate::convert::{key_value, signed};
use crate::{Error, Options};

/// Keys of the first part. The next ones follow the size of the values.
const FIRST_KEYS: usize = 10;

impl StreamCall for RangeRequest {
    type Answer = RangeStreamResponse;

    fn check(&self, _: &Options) -> Result<(), Error> {
        check(self)?;
        let asked = stored(self, synod_store::SYNOD);
        if asked.sort.is_some() {
            return Err(Error::UnsupportedOrder);
        }
        if asked.filter != synod_store::RevisionFilter::default() {
            return Err(Error::UnsupportedFilter);
        }
        Ok(())
    }

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(vec![access(self)])
    }

    fn open(
        self,
        shared: Arc<Shared>,
    ) -> impl Stream<Item = Result<RangeStreamResponse, Status>> + Send + 'static {
        let request = stored(&self, shared.keyspace);
        let reading = Reading {
            keys: FIRST_KEYS,
            left: request.limit.unwrap_or(usize::MAX),
            read: 0,
            newest: None,
            request,
            consistency: consistency(&self),
            shared,
        };
        unfold(Some(reading), |reading| async {
            let mut reading = reading?;
            match reading.next().await {
                Ok((part, is_last)) => {
                    let part = RangeStreamResponse { range_response: Some(part) };
                    Some((Ok(part), (!is_last).then_some(reading)))
                }
                Err(error) => Some((Err(error.into()), None)),
            }
        })
    }
}

/// A range that is being read.
struct Reading {
    shared: Arc<Shared>,
    /// What is left to read.
    request: synod_store::RangeRequest,
    consistency: synod_store::Consistency,
    /// Keys of the next part.
    keys: usize,
    /// Keys that the client still wants.
    left: usize,
    /// Keys read so far.
    read: usize,
    /// The newest revision when the reading began. All of it is read there, unless an older one was
    /// asked for.
    newest: Option<Revision>,
}

impl Reading {
    /// The next part, and whether it is the last.
    async fn next(&mut self) -> Result<(RangeResponse, bool), Error> {
        self.request.limit = Some(self.keys.min(self.left));
        let found = self.shared.range(self.request.clone(), self.consistency).await?;
        let newest = *self.newest.get_or_insert(found.revision);
        // The state of that revision can't change, so the rest may come from this member as it is.
        self.request.revision.get_or_insert(newest);
        let mut part = RangeResponse {
            kvs: found.kvs.iter().map(|kv| key_value(kv)).collect(),
            ..RangeResponse::default()
        };
        self.left -= found.kvs.len();
        let is_last = !found.more || self.left == 0;
        if is_last {
            part.header = Some(self.shared.standing.header_at(newest));
            part.more = found.more;
            part.count = signed((self.read + found.count) as u64);
        } else if let Some(last) = found.kvs.last() {
            self.go_on_after(&last.key);
            self.fit(part.encoded_len());
        }
        self.read += found.kvs.len();
        Ok((part, is_last))
    }

    fn go_on_after(&mut self, last: &[u8]) {
        let next: synod_store::Bytes = [last, &[0]].concat().into();
        self.request.range = match &self.request.range {
            KeyRange::From(_) | KeyRange::Key(_) => KeyRange::From(next),
            KeyRange::Span(_, end) => KeyRange::Span(next, end.clone()),
        };
    }

    /// Parts come near to the size of the longest request.
    fn fit(&mut self, bytes: usize) {
        let wanted = self.shared.options.request_bytes_max;
        if bytes < wanted / 2 {
            self.keys *= 2;
        } else if bytes > wanted * 2 {
            self.keys = (self.keys / 2).max(1);
        }
    }
}
