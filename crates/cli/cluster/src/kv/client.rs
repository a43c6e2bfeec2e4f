//! The store calls of `synod kv`. Each also returns the members that signed the response.

use std::time::Duration;

use anyhow::{Result, anyhow};
use synod_byzantine::{CallResult, PbftCall, PbftCallError};
use synod_keyspace::{Command, CommandOutcome, RequestOrigin};
use synod_pbft_client::{PbftClient, to_store_error};
use synod_store::{
    Bytes, DeleteRange, Error as StoreError, Event, KeyRange, KeyspaceId, Op, OpResponse, Put,
    RangeRequest, RangeResponse, Revision, Store, Txn, TxnResponse,
};

use crate::pbft_args::store_failure;
use crate::signers::ResponseSigners;

/// The time to keep waiting for the remaining members once f + 1 agree. A Byzantine member is
/// detected only if its conflicting response arrives.
const LATE_RESPONSE_WAIT: Duration = Duration::from_millis(100);

/// The initial page size, which is reduced if a response would be too large.
const PAGE_KEYS: usize = 4096;

/// A verifying client of the keyspace that the etcd API serves.
pub(crate) struct VerifiedKvClient {
    pub(crate) client: PbftClient,
    pub(crate) keyspace: KeyspaceId,
}

/// A page of events that is complete through `revision`. `is_caught_up` means that no more are
/// available yet.
pub(super) struct ChangePage {
    pub(super) events: Vec<Event>,
    pub(super) revision: Revision,
    pub(super) is_caught_up: bool,
}

impl VerifiedKvClient {
    /// Looks up the keyspace. It always exists, so `create_keyspace` also works with a read-only
    /// signing key.
    pub(crate) async fn open(client: PbftClient) -> Result<Self> {
        let synod_etcd::EtcdFrontOptions { keyspace, quota_bytes, .. } =
            synod_etcd::EtcdFrontOptions::default();
        let keyspace_id =
            client.create_keyspace(&keyspace, quota_bytes).await.map_err(|error| match error {
                StoreError::Unknown { reason } => StoreError::Unreachable { reason },
                other => other,
            });
        Ok(Self { keyspace: keyspace_id.map_err(|error| store_failure(&error))?, client })
    }

    /// Reads all keys of the range at one revision.
    pub(super) async fn read(&self, range: KeyRange) -> Result<(RangeResponse, ResponseSigners)> {
        let mut request =
            RangeRequest { limit: Some(PAGE_KEYS), ..RangeRequest::new(self.keyspace, range) };
        let (mut response, mut signers) = self.read_page(&mut request).await?;
        request.revision = Some(response.revision);
        while let Some(last) = response.kvs.last().filter(|_| response.more) {
            let start = Bytes::from([&*last.key, &[0][..]].concat());
            request.range = match request.range {
                KeyRange::Span(_, end) => KeyRange::Span(start, end),
                KeyRange::From(_) => KeyRange::From(start),
                KeyRange::Key(_) => break,
            };
            let (page, page_signers) = self.read_page(&mut request).await?;
            response.kvs.extend(page.kvs);
            response.more = page.more;
            signers.extend(page_signers);
        }
        Ok((response, signers))
    }

    /// Writes a key and returns the revision. With `ttl`, the key gets its own lease.
    pub(super) async fn put(
        &self,
        key: Bytes,
        value: Bytes,
        ttl: Option<Duration>,
    ) -> Result<(Revision, ResponseSigners)> {
        let mut put = Put::new(self.keyspace, key, value);
        if let Some(ttl) = ttl {
            let lease =
                self.client.lease_grant(None, ttl).await.map_err(|error| store_failure(&error))?;
            put = put.with_lease(lease.id);
        }
        let (response, signers) = self.write(Op::Put(put)).await?;
        Ok((response.changed.first().ok_or_else(unexpected_response)?.1, signers))
    }

    /// Deletes a range and returns the number of deleted keys.
    pub(super) async fn delete(&self, range: KeyRange) -> Result<(usize, ResponseSigners)> {
        let (response, signers) =
            self.write(Op::Delete(DeleteRange::new(self.keyspace, range))).await?;
        match response.responses[..] {
            [OpResponse::Delete { deleted, .. }] => Ok((deleted, signers)),
            _ => Err(unexpected_response()),
        }
    }

    pub(super) async fn changes(
        &self,
        range: &KeyRange,
        from: Option<Revision>,
        skip: u32,
    ) -> Result<(ChangePage, ResponseSigners), StoreError> {
        match self
            .call(PbftCall::Events { keyspace: self.keyspace, range: range.clone(), from, skip })
            .await?
        {
            (CallResult::Events { events, revision, is_caught_up }, signers) => {
                Ok((ChangePage { events, revision, is_caught_up }, signers))
            }
            (CallResult::Failed(failure), _) => Err(to_store_error(failure)),
            _ => Err(StoreError::Stopped { reason: unexpected_response().to_string() }),
        }
    }

    /// Reads one page, lowering the request's limit until the response fits.
    async fn read_page(
        &self,
        request: &mut RangeRequest,
    ) -> Result<(RangeResponse, ResponseSigners)> {
        loop {
            match self
                .call(PbftCall::Range(request.clone()))
                .await
                .map_err(|error| store_failure(&error))?
            {
                (CallResult::Range(page), signers) => return Ok((page, signers)),
                (CallResult::Failed(PbftCallError::TooLong), _) if request.limit > Some(1) => {
                    request.limit = request.limit.map(|limit| limit.div_ceil(4));
                }
                (other, _) => return Err(response_error(other)),
            }
        }
    }

    async fn write(&self, op: Op) -> Result<(TxnResponse, ResponseSigners)> {
        let call = PbftCall::Apply {
            origin: RequestOrigin::default(),
            command: Command::Txn(Txn::new(vec![op])),
        };
        match self.call(call).await.map_err(|error| store_failure(&error))? {
            (CallResult::Applied(CommandOutcome::Txn(response)), signers) => {
                Ok((response, signers))
            }
            (other, _) => Err(response_error(other)),
        }
    }

    async fn call(&self, call: PbftCall) -> Result<(CallResult, ResponseSigners), StoreError> {
        let (response, mut signers) = ResponseSigners::split(
            self.client.call_and_collect_all(call, LATE_RESPONSE_WAIT).await?,
        );
        signers.add_dissenters(self.client.faulty_members());
        Ok((response, signers))
    }
}

fn response_error(response: CallResult) -> anyhow::Error {
    match response {
        CallResult::Failed(failure) => store_failure(&to_store_error(failure)).into(),
        _ => unexpected_response(),
    }
}

fn unexpected_response() -> anyhow::Error {
    anyhow!("the members signed an unexpected type of response")
}
