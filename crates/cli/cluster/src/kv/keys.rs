//! The calls behind `synod kv`, each with the members that have signed its answer.

use std::time::Duration;

use anyhow::{Result, anyhow};
use synod_byzantine::{CallResult, PbftCall, PbftCallError as CallFailure};
use synod_keyspace::{Command, CommandOutcome, RequestOrigin};
use synod_pbft_client::{PbftClient, to_store_error};
use synod_store::{
    Bytes, DeleteRange, Error as StoreError, Event, KeyRange, KeyspaceId, Op, OpResponse, Put,
    RangeRequest, RangeResponse, Revision, Store, Txn, TxnResponse,
};

use crate::trust::store_failure;
use crate::vouchers::Vouchers;

/// How long the other members get to answer too. A liar is named only if its answer is heard.
const LINGER: Duration = Duration::from_millis(100);

/// Keys in one answer, unless they are too long for one.
const PAGE_KEYS: usize = 4096;

/// The keyspace that the etcd API serves.
pub(crate) struct Keys {
    pub(crate) quorum: PbftClient,
    pub(crate) keyspace: KeyspaceId,
}

/// Everything up to and including `revision`. `is_all` says that no more follow yet.
pub(super) struct Changes {
    pub(super) events: Vec<Event>,
    pub(super) revision: Revision,
    pub(super) is_all: bool,
}

impl Keys {
    /// The keyspace exists from the start, so a key that only reads can look it up too.
    pub(crate) async fn open(quorum: PbftClient) -> Result<Self> {
        let synod_etcd::EtcdFrontOptions { keyspace, quota_bytes, .. } =
            synod_etcd::EtcdFrontOptions::default();
        let found =
            quorum.create_keyspace(&keyspace, quota_bytes).await.map_err(|error| match error {
                StoreError::Unknown { reason } => StoreError::Unreachable { reason },
                other => other,
            });
        Ok(Self { keyspace: found.map_err(|error| store_failure(&error))?, quorum })
    }

    /// All keys of the range, at one revision.
    pub(super) async fn read(&self, range: KeyRange) -> Result<(RangeResponse, Vouchers)> {
        let mut request =
            RangeRequest { limit: Some(PAGE_KEYS), ..RangeRequest::new(self.keyspace, range) };
        let (mut found, mut vouchers) = self.page(&mut request).await?;
        request.revision = Some(found.revision);
        while let Some(last) = found.kvs.last().filter(|_| found.more) {
            let start = Bytes::from([&*last.key, &[0][..]].concat());
            request.range = match request.range {
                KeyRange::Span(_, end) => KeyRange::Span(start, end),
                KeyRange::From(_) => KeyRange::From(start),
                KeyRange::Key(_) => break,
            };
            let (page, signers) = self.page(&mut request).await?;
            found.kvs.extend(page.kvs);
            found.more = page.more;
            vouchers.extend(signers);
        }
        Ok((found, vouchers))
    }

    /// Answers the revision of the write. A time to live gives the key a lease of its own.
    pub(super) async fn put(
        &self,
        key: Bytes,
        value: Bytes,
        ttl: Option<Duration>,
    ) -> Result<(Revision, Vouchers)> {
        let mut put = Put::new(self.keyspace, key, value);
        if let Some(ttl) = ttl {
            let lease =
                self.quorum.lease_grant(None, ttl).await.map_err(|error| store_failure(&error))?;
            put = put.with_lease(lease.id);
        }
        let (response, vouchers) = self.write(Op::Put(put)).await?;
        Ok((response.changed.first().ok_or_else(astray)?.1, vouchers))
    }

    /// Answers how many keys there were.
    pub(super) async fn delete(&self, range: KeyRange) -> Result<(usize, Vouchers)> {
        let (response, vouchers) =
            self.write(Op::Delete(DeleteRange::new(self.keyspace, range))).await?;
        match response.responses[..] {
            [OpResponse::Delete { deleted, .. }] => Ok((deleted, vouchers)),
            _ => Err(astray()),
        }
    }

    pub(super) async fn changes(
        &self,
        range: &KeyRange,
        from: Option<Revision>,
        skip: u32,
    ) -> Result<(Changes, Vouchers), StoreError> {
        match self
            .call(PbftCall::Events { keyspace: self.keyspace, range: range.clone(), from, skip })
            .await?
        {
            (CallResult::Events { events, revision, is_caught_up: is_all }, vouchers) => {
                Ok((Changes { events, revision, is_all }, vouchers))
            }
            (CallResult::Failed(failure), _) => Err(to_store_error(failure)),
            _ => Err(StoreError::Stopped { reason: astray().to_string() }),
        }
    }

    /// Lowers the request's limit until the answer fits.
    async fn page(&self, request: &mut RangeRequest) -> Result<(RangeResponse, Vouchers)> {
        loop {
            match self
                .call(PbftCall::Range(request.clone()))
                .await
                .map_err(|error| store_failure(&error))?
            {
                (CallResult::Range(page), vouchers) => return Ok((page, vouchers)),
                (CallResult::Failed(CallFailure::TooLong), _) if request.limit > Some(1) => {
                    request.limit = request.limit.map(|limit| limit.div_ceil(4));
                }
                (other, _) => return Err(unwanted(other)),
            }
        }
    }

    async fn write(&self, op: Op) -> Result<(TxnResponse, Vouchers)> {
        let call = PbftCall::Apply {
            origin: RequestOrigin::default(),
            command: Command::Txn(Txn::new(vec![op])),
        };
        match self.call(call).await.map_err(|error| store_failure(&error))? {
            (CallResult::Applied(CommandOutcome::Txn(response)), vouchers) => {
                Ok((response, vouchers))
            }
            (other, _) => Err(unwanted(other)),
        }
    }

    async fn call(&self, call: PbftCall) -> Result<(CallResult, Vouchers), StoreError> {
        let (answer, mut vouchers) =
            Vouchers::split(self.quorum.call_and_collect_all(call, LINGER).await?);
        vouchers.suspect(self.quorum.faulty_members());
        Ok((answer, vouchers))
    }
}

fn unwanted(answer: CallResult) -> anyhow::Error {
    match answer {
        CallResult::Failed(failure) => store_failure(&to_store_error(failure)).into(),
        _ => astray(),
    }
}

fn astray() -> anyhow::Error {
    anyhow!("the members have signed an answer of another kind than was asked for")
}
