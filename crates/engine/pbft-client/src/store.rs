//! Implements [`Store`] with signed calls. Every read is ordered, and therefore linearizable.

use std::time::Duration;

use synod_byzantine::{CallResult, LeaseTime, PbftCall, PbftCallError, PbftResponse};
use synod_keyspace::{Command, CommandOutcome, OPS_MAX, RequestOrigin};
use synod_store::{
    AttachedKey, BoxFuture, Consistency, Error, KeyspaceId, KeyspaceStats, LeaseId, LeaseStatus,
    RangeRequest, RangeResponse, Revision, Store, StoreCapabilities, Txn, TxnResponse, Watch,
    WatchRequest,
};

use crate::client::PbftClient;
use crate::session::unexpected_response;
use crate::watching;

/// Converts a call failure that the members agreed on into a store error.
#[must_use]
pub fn to_store_error(failure: PbftCallError) -> Error {
    let feature = match failure {
        PbftCallError::Busy => return Error::Busy,
        PbftCallError::ReadOnly => return Error::Denied { reason: failure.to_string() },
        PbftCallError::Rejected(error) => return Error::Rejected(error),
        PbftCallError::Malformed => "this call: the members run an earlier release".into(),
        PbftCallError::TooLong => {
            format!("responses above {} bytes; read less at a time", PbftResponse::BYTES_MAX).into()
        }
        PbftCallError::Unsupported => "streams or internal commands: it runs PBFT".into(),
    };
    Error::Unsupported { feature }
}

impl PbftClient {
    pub(crate) async fn execute(&self, call: PbftCall) -> Result<CallResult, Error> {
        match self.call(call).await?.value {
            CallResult::Failed(failure) => Err(to_store_error(failure)),
            result => Ok(result),
        }
    }

    fn apply(&self, command: Command) -> BoxFuture<'_, Result<CommandOutcome, Error>> {
        self.apply_once(RequestOrigin::default(), command)
    }

    async fn execute_lease_call(&self, call: PbftCall) -> Result<LeaseStatus, Error> {
        let CallResult::Lease(LeaseTime { lease, ttl_ms, remaining_ms }) =
            self.execute(call).await?
        else {
            return Err(unexpected_response());
        };
        let [ttl, remaining] = [ttl_ms, remaining_ms].map(Duration::from_millis);
        Ok(LeaseStatus { id: lease, ttl, remaining })
    }
}

/// Awaits a result that must match a pattern, and extracts a value from it.
macro_rules! expect {
    ($future:expr, $pattern:pat => $value:expr) => {
        Box::pin(async move {
            match $future.await? {
                $pattern => Ok($value),
                _ => Err(unexpected_response()),
            }
        })
    };
}

impl Store for PbftClient {
    fn capabilities(&self) -> StoreCapabilities {
        StoreCapabilities {
            dense_revisions: true,
            apply_suffix: true,
            streams: false,
            own_compaction: true,
            bounded_reads: true,
            sessions: true,
            keyspaces: true,
            detaching_leases: true,
            // Every PBFT store starts at a feature level that allows `OPS_MAX`, so the level needs
            // no check.
            max_ops: OPS_MAX,
        }
    }

    fn create_keyspace<'a>(
        &'a self,
        name: &'a str,
        quota_bytes: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>> {
        let command = Command::CreateKeyspace { name: name.to_owned(), quota_bytes };
        expect!(self.apply(command), CommandOutcome::Keyspace { id, .. } => id)
    }

    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        expect!(self.apply(Command::Txn(txn)), CommandOutcome::Txn(response) => response)
    }

    fn range(
        &self,
        request: RangeRequest,
        _: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        expect!(self.execute(PbftCall::Range(request)), CallResult::Range(response) => response)
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        Box::pin(watching::start(self, request))
    }

    fn stats(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>> {
        expect!(self.execute(PbftCall::Stats(keyspace)), CallResult::Stats(stats) => stats)
    }

    fn compact(
        &self,
        keyspace: KeyspaceId,
        revision: Revision,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { self.apply(Command::Compact { keyspace, revision }).await.map(drop) })
    }

    fn lease_grant(
        &self,
        id: Option<LeaseId>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        expect!(
            self.apply(Command::LeaseGrant { id: id.unwrap_or_default(), ttl }),
            CommandOutcome::LeaseGranted(it) => LeaseStatus { id: it.id, ttl: it.ttl, remaining: it.ttl }
        )
    }

    fn lease_keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(self.execute_lease_call(PbftCall::LeaseKeepAlive(id)))
    }

    fn lease_keys(&self, id: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>> {
        expect!(self.execute(PbftCall::LeaseKeys(id)), CallResult::LeaseKeys(keys) => keys)
    }

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { self.apply(Command::LeaseRevoke { id }).await.map(drop) })
    }

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(self.execute_lease_call(PbftCall::LeaseStatus(id)))
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        expect!(self.execute(PbftCall::Leases), CallResult::Leases(leases) => leases)
    }

    fn apply_once(
        &self,
        origin: RequestOrigin,
        command: Command,
    ) -> BoxFuture<'_, Result<CommandOutcome, Error>> {
        expect!(self.execute(PbftCall::Apply { origin, command }), CallResult::Applied(outcome) => outcome)
    }
}
