//! The `RangeStream` method, which reads a range in pages so that neither side buffers all of it.

use std::sync::Arc;

use futures_util::Stream;
use futures_util::stream::unfold;
use prost::Message;
use synod_access::RequiredAccess;
use synod_etcd_proto::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};
use synod_store::{KeyRange, Revision};
use tonic::Status;

use super::range::{access, check, consistency, to_store};
use crate::call::{CallContext, StreamCall};
use crate::convert::{key_value, signed};
use crate::{Error, EtcdFrontOptions};

/// Keys in the first page. Later pages adapt to the size of the values.
const FIRST_PAGE_SIZE: usize = 10;

impl StreamCall for RangeRequest {
    type Response = RangeStreamResponse;

    fn check(&self, _: &EtcdFrontOptions) -> Result<(), Error> {
        check(self)?;
        let request = to_store(self, synod_store::SYNOD);
        if request.sort.is_some() {
            return Err(Error::UnsupportedOrder);
        }
        if request.filter != synod_store::RevisionFilter::default() {
            return Err(Error::UnsupportedFilter);
        }
        Ok(())
    }

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(vec![access(self)])
    }

    fn open(
        self,
        ctx: Arc<CallContext>,
    ) -> impl Stream<Item = Result<RangeStreamResponse, Status>> + Send + 'static {
        let request = to_store(&self, ctx.keyspace);
        let pager = RangePager {
            page_size: FIRST_PAGE_SIZE,
            remaining: request.limit.unwrap_or(usize::MAX),
            keys_read: 0,
            first_page_revision: None,
            request,
            consistency: consistency(&self),
            ctx,
        };
        unfold(Some(pager), |pager| async {
            let mut pager = pager?;
            match pager.next().await {
                Ok((page, is_last)) => {
                    let page = RangeStreamResponse { range_response: Some(page) };
                    Some((Ok(page), (!is_last).then_some(pager)))
                }
                Err(error) => Some((Err(error.into()), None)),
            }
        })
    }
}

/// Reads a range page by page.
struct RangePager {
    ctx: Arc<CallContext>,
    /// The request for the rest of the range.
    request: synod_store::RangeRequest,
    consistency: synod_store::Consistency,
    /// Keys in the next page.
    page_size: usize,
    /// Keys left until the client's limit.
    remaining: usize,
    keys_read: usize,
    /// The store's revision at the first page. All pages are read at this revision, unless the
    /// client requested an older one.
    first_page_revision: Option<Revision>,
}

impl RangePager {
    /// Returns the next page, and whether it is the last.
    async fn next(&mut self) -> Result<(RangeResponse, bool), Error> {
        self.request.limit = Some(self.page_size.min(self.remaining));
        let found = self.ctx.range(self.request.clone(), self.consistency).await?;
        let newest = *self.first_page_revision.get_or_insert(found.revision);
        // Pin the revision. Its state is immutable, so later pages are consistent with the first.
        self.request.revision.get_or_insert(newest);
        let mut page = RangeResponse {
            kvs: found.kvs.iter().map(|kv| key_value(kv)).collect(),
            ..RangeResponse::default()
        };
        self.remaining -= found.kvs.len();
        let is_last = !found.more || self.remaining == 0;
        if is_last {
            page.header = Some(self.ctx.status_cache.header_at(newest));
            page.more = found.more;
            page.count = signed((self.keys_read + found.count) as u64);
        } else if let Some(last) = found.kvs.last() {
            self.resume_after(&last.key);
            self.adjust_page_size(page.encoded_len());
        }
        self.keys_read += found.kvs.len();
        Ok((page, is_last))
    }

    fn resume_after(&mut self, last: &[u8]) {
        let next: synod_store::Bytes = [last, &[0]].concat().into();
        self.request.range = match &self.request.range {
            KeyRange::From(_) | KeyRange::Key(_) => KeyRange::From(next),
            KeyRange::Span(_, end) => KeyRange::Span(next, end.clone()),
        };
    }

    /// Adjusts the page size, so that pages approach the request size limit.
    fn adjust_page_size(&mut self, bytes: usize) {
        let target = self.ctx.options.request_bytes_max;
        if bytes < target / 2 {
            self.page_size *= 2;
        } else if bytes > target * 2 {
            self.page_size = (self.page_size / 2).max(1);
        }
    }
}
