//! Four fake PBFT members behind real fronts. They share one store instead of running the protocol,
//! and misbehave on demand.

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_base::{Bytes, Time, decode_all, encode_to_vec};
use synod_byzantine::{CallResult, PbftCall, PbftCallError, PbftResponse};
use synod_keyspace::{Command, CommandOutcome};
use synod_party::PbftService;
use synod_pbft::{
    EpochChain, Evidence, Hash, PbftOperation, PbftOverview, PbftRequestError, Sequence,
    SignedReply, SignedRequest,
};
use synod_pbft_client::PbftClient;
use synod_serve::FrontListener;
use synod_store::{
    BoxFuture, Cluster, ClusterChangeError, Consistency, Error, MemberId, MemberInfo, MemberStatus,
    NewMember, SnapshotStream, Store,
};
use synod_task::Tasks;
use synod_testkit::MemoryStore;
use tokio::sync::watch;

use crate::fixtures::{self, WRITER_SEED, key, listen, member, options, roster};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FakeBehavior {
    Honest,
    /// Signs a false failure result.
    WrongResult,
    /// Sends a false result in the name of the member with this seed.
    Impersonating(u8),
    Rejecting(PbftRequestError),
    /// Always returns its reply to the first request.
    Replaying,
    /// Holds requests until its behavior changes.
    Silent,
}

pub(crate) struct FakePbftCluster {
    pub(crate) epochs: EpochChain,
    pub(crate) members: Vec<FakePbftMember>,
    pub(crate) backend: Arc<FakeBackend>,
}

/// The store and the executed requests that all fake members share.
pub(crate) struct FakeBackend {
    store: Arc<MemoryStore>,
    results: tokio::sync::Mutex<BTreeMap<Hash, (Sequence, Bytes)>>,
    pub(crate) requests: Mutex<Vec<SignedRequest>>,
}

#[derive(Clone)]
pub(crate) struct FakePbftMember {
    seed: u8,
    epochs: EpochChain,
    backend: Arc<FakeBackend>,
    behavior: watch::Sender<FakeBehavior>,
    /// The number of requests held while silent.
    held_requests: watch::Sender<usize>,
    pub(crate) evidence: Arc<Mutex<Vec<Evidence>>>,
    pub(crate) address: SocketAddr,
    pub(crate) tasks: Tasks,
}

impl FakePbftCluster {
    pub(crate) async fn start(behaviors: [FakeBehavior; 4]) -> Self {
        let listeners = [listen().await, listen().await, listen().await, listen().await];
        let members = listeners.iter().zip(1..).map(|((_, addr), seed)| member(seed, *addr, *addr));
        let epochs = EpochChain::new(roster(members.collect()));
        let store = Arc::new(MemoryStore::new());
        let backend =
            Arc::new(FakeBackend { store, results: <_>::default(), requests: <_>::default() });
        let mut fakes = Vec::new();
        for (((listener, address), behavior), seed) in listeners.into_iter().zip(behaviors).zip(1..)
        {
            let mut fake = FakePbftMember {
                seed,
                epochs: epochs.clone(),
                backend: Arc::clone(&backend),
                behavior: watch::Sender::new(behavior),
                held_requests: watch::Sender::new(0),
                evidence: Arc::default(),
                address,
                tasks: Tasks::new(),
            };
            fake.serve(listener).await;
            fakes.push(fake);
        }
        Self { epochs, members: fakes, backend }
    }

    pub(crate) async fn client(&self) -> PbftClient {
        PbftClient::connect(options(&self.epochs, WRITER_SEED)).await.unwrap()
    }

    /// Returns a client for calls that are expected to time out.
    pub(crate) async fn short_timeout_client(&self) -> PbftClient {
        let timeout = Duration::from_millis(500);
        loop {
            let options = synod_pbft_client::PbftClientOptions {
                timeout,
                ..options(&self.epochs, WRITER_SEED)
            };
            if let Ok(client) = PbftClient::connect(options).await {
                return client;
            }
        }
    }
}

impl FakeBackend {
    async fn execute(&self, request: &SignedRequest) -> (Sequence, Bytes) {
        let mut results = self.results.lock().await;
        if !results.contains_key(&request.digest()) {
            let PbftOperation::Commands(calls) = request.operation() else { panic!("{request:?}") };
            let mut call_results = Vec::new();
            for call in calls {
                let budget =
                    PbftResponse::BYTES_MAX.saturating_sub(encode_to_vec(&call_results).len());
                call_results.push(self.execute_call(decode_all(call).unwrap(), budget).await);
            }
            let sequence = Sequence::new(results.len() as u64 + 1);
            let result = encode_to_vec(&PbftResponse::Results(call_results)).into();
            results.insert(request.digest(), (sequence, result));
            self.requests.lock().unwrap().push(request.clone());
        }
        results[&request.digest()].clone()
    }

    async fn execute_call(&self, call: PbftCall, budget: usize) -> CallResult {
        match call {
            PbftCall::Apply { command: Command::Txn(txn), .. } => {
                CallResult::Applied(CommandOutcome::Txn(self.store.txn(txn).await.unwrap()))
            }
            PbftCall::Range(request) => {
                let read = self.store.range(request, Consistency::Linearizable).await.unwrap();
                let fits = encode_to_vec(&read).len() <= budget;
                if fits {
                    CallResult::Range(read)
                } else {
                    CallResult::Failed(PbftCallError::TooLong)
                }
            }
            _ => CallResult::Failed(PbftCallError::Unsupported),
        }
    }
}

impl FakePbftMember {
    pub(crate) fn set_behavior(&self, behavior: FakeBehavior) {
        self.behavior.send_replace(behavior);
    }

    /// Waits until the member holds exactly `count` requests.
    pub(crate) async fn wait_for_held(&self, count: usize) {
        self.held_requests.subscribe().wait_for(|held| *held == count).await.unwrap();
    }

    pub(crate) async fn serve(&mut self, listener: FrontListener) {
        self.tasks = Tasks::new();
        fixtures::serve(listener, MemoryStore::new(), self.clone(), &self.tasks).await;
    }

    fn id(&self) -> MemberId {
        id(self.seed)
    }

    /// Signs a reply with this member's key, in the name of the member whose seed is
    /// `claimed_signer`.
    fn sign(
        &self,
        claimed_signer: u8,
        request: Hash,
        (sequence, result): (Sequence, Bytes),
    ) -> SignedReply {
        // Add a second result, so that the reply has a Merkle path.
        let results = vec![(request, result), (Hash::ZERO, Bytes::default())];
        SignedReply::sign_all(
            &key(self.seed),
            self.epochs.current(),
            id(claimed_signer),
            sequence,
            results,
        )
        .remove(0)
    }

    async fn wait_while_silent(&self) -> FakeBehavior {
        struct HeldRequestGuard<'a>(&'a watch::Sender<usize>);
        impl Drop for HeldRequestGuard<'_> {
            fn drop(&mut self) {
                self.0.send_modify(|held| *held -= 1);
            }
        }
        self.held_requests.send_modify(|held| *held += 1);
        let _held = HeldRequestGuard(&self.held_requests);
        *self
            .behavior
            .subscribe()
            .wait_for(|behavior| *behavior != FakeBehavior::Silent)
            .await
            .unwrap()
    }
}

fn id(seed: u8) -> MemberId {
    synod_pbft::RosterMember::id_of(&format!("m{seed}"))
}

impl PbftService for FakePbftMember {
    fn order(
        &self,
        request: SignedRequest,
    ) -> BoxFuture<'_, Result<Result<SignedReply, PbftRequestError>, Error>> {
        Box::pin(async move {
            let behavior = self.wait_while_silent().await;
            if let FakeBehavior::Rejecting(reason) = behavior {
                return Ok(Err(reason));
            }
            let (digest, correct_result) = (request.digest(), self.backend.execute(&request).await);
            let wrong_result =
                PbftResponse::Results(vec![CallResult::Failed(PbftCallError::ReadOnly)]);
            let wrong_result = (correct_result.0, encode_to_vec(&wrong_result).into());
            Ok(Ok(match behavior {
                FakeBehavior::WrongResult => self.sign(self.seed, digest, wrong_result),
                FakeBehavior::Impersonating(other) => self.sign(other, digest, wrong_result),
                FakeBehavior::Replaying => {
                    let first = self.backend.requests.lock().unwrap()[0].clone();
                    self.sign(self.seed, first.digest(), self.backend.execute(&first).await)
                }
                _ => self.sign(self.seed, digest, correct_result),
            }))
        })
    }

    fn overview(&self) -> BoxFuture<'_, Result<(PbftOverview, EpochChain), Error>> {
        let overview = PbftOverview {
            id: self.id(),
            is_voter: true,
            status: <_>::default(),
            primary: id(1),
            time: Time::from_nanos(7),
            wall: Time::from_nanos(7),
            timeout: Duration::from_secs(1),
            pending: self.seed.into(),
            stable: None,
            committed: None,
            endorsements: vec![(id(2), Hash::ZERO)],
            evidence: self.evidence.lock().unwrap().clone(),
            peers: Vec::new(),
        };
        Box::pin(ready(Ok((overview, self.epochs.clone()))))
    }
}

/// The front must not use a PBFT member's other cluster operations, so they never complete.
impl Cluster for FakePbftMember {
    fn runs_pbft(&self) -> bool {
        true
    }

    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, Error>> {
        Box::pin(ready(Ok(MemberStatus {
            cluster: <_>::default(),
            id: self.id(),
            leader: None,
            term: <_>::default(),
            committed: <_>::default(),
            applied: <_>::default(),
            digest: <_>::default(),
            is_learner: false,
            feature_level: 0,
        })))
    }

    fn members(&self, _: Consistency) -> BoxFuture<'_, Result<Vec<MemberInfo>, Error>> {
        Box::pin(pending())
    }

    fn add_member(&self, _: NewMember) -> BoxFuture<'_, Result<MemberInfo, ClusterChangeError>> {
        Box::pin(pending())
    }

    fn remove_member(&self, _: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        Box::pin(pending())
    }

    fn promote_member(&self, _: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        Box::pin(pending())
    }

    fn update_member(
        &self,
        _: MemberId,
        _: Vec<String>,
    ) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        Box::pin(pending())
    }

    fn transfer_leadership(
        &self,
        _: Option<MemberId>,
    ) -> BoxFuture<'_, Result<MemberId, ClusterChangeError>> {
        Box::pin(pending())
    }

    fn invite(&self, _: Duration) -> BoxFuture<'_, Result<String, ClusterChangeError>> {
        Box::pin(pending())
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        Box::pin(pending())
    }
}
