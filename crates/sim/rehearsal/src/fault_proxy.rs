//! An HTTP proxy between an app's services that records calls and injects faults.

mod exchange;

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_serve::{HttpOptions, HttpService, HttpStream, ResponseBody, serve_http};
use synod_task::{TaskKind, Tasks};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot, watch};

use crate::fault_proxy::exchange::CallExchange;
use crate::idempotency::ResponseSummary;
use crate::{CallFault, CallerKind, FaultInjector, PendingCall, RecordedCall, RecordedResponse};

const LISTENER_TASK: TaskKind = TaskKind::transient("rehearsal-listener");
const CONNECTION_TASK: TaskKind = TaskKind::transient("rehearsal-caller");

/// Capacity of the kill queue. Kills run one at a time, and each call waits for its own.
const KILLS_WAITING_MAX: usize = 16;

/// A caller and callee pair. Each edge has its own port, which identifies the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallEdge {
    pub caller: CallerKind,
    pub from: String,
    pub to: String,
    /// The key in the proxy's upstream map.
    pub target: String,
}

/// The address that an edge's calls are forwarded to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EdgeUpstream {
    pub address: SocketAddr,
    /// The `Host` header, if it differs from the address.
    pub host: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KillTarget {
    Daemon,
    DataPlane,
    /// An instance of this service.
    Instance(String),
    /// A member of the app's store cluster.
    Member,
}

/// A request to kill a process. The call that triggered it waits for `done`.
#[derive(Debug)]
pub struct KillRequest {
    pub victim: KillTarget,
    /// Signal or drop this after the kill.
    pub done: oneshot::Sender<()>,
}

/// A proxy between services and their callers. Calls pass through unrecorded until [`Self::start`].
#[derive(Clone, Debug)]
pub struct FaultProxy(Arc<FaultProxyInner>);

#[derive(Debug)]
struct FaultProxyInner {
    state: Mutex<RecordingState>,
    upstreams: watch::Sender<BTreeMap<String, EdgeUpstream>>,
    kills: mpsc::Sender<KillRequest>,
    tasks: Tasks,
}

#[derive(Debug, Default)]
struct RecordingState {
    injector: Option<FaultInjector>,
    calls: Vec<RecordedCall>,
    /// The first response to each request with an idempotency key, by [`PendingCall::identity`].
    first_responses: BTreeMap<u64, ResponseSummary>,
}

impl FaultProxy {
    /// Creates a proxy that spawns its connections on `tasks`, and the receiver for its kill
    /// requests.
    #[must_use]
    pub fn new(tasks: &Tasks) -> (Self, mpsc::Receiver<KillRequest>) {
        let (kills, kill_rx) = mpsc::channel(KILLS_WAITING_MAX);
        let (state, upstreams) = (Mutex::default(), watch::Sender::default());
        (Self(Arc::new(FaultProxyInner { state, upstreams, kills, tasks: tasks.child() })), kill_rx)
    }

    /// Starts accepting the calls of `edge`, and returns the listen address.
    ///
    /// # Errors
    /// Fails if no port is free.
    pub async fn listen(&self, edge: CallEdge) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        self.0.tasks.spawn(LISTENER_TASK, self.clone().accept(listener, Arc::new(edge)));
        Ok(address)
    }

    /// Sets the upstreams. Calls wait until their upstream is known.
    pub fn set_upstreams(&self, upstreams: BTreeMap<String, EdgeUpstream>) {
        self.0.upstreams.send_replace(upstreams);
    }

    /// Starts recording calls and injecting faults.
    pub fn start(&self, injector: FaultInjector) {
        *self.state() = RecordingState { injector: Some(injector), ..RecordingState::default() };
    }

    /// Stops injecting faults, but keeps recording.
    pub fn disable_faults(&self) {
        if let Some(injector) = &mut self.state().injector {
            injector.disable();
        }
    }

    /// Stops injecting and recording, and returns the recorded calls. Pending responses are not
    /// included.
    #[must_use]
    pub fn finish(&self) -> Vec<RecordedCall> {
        std::mem::take(&mut *self.state()).calls
    }

    async fn accept(self, listener: TcpListener, edge: Arc<CallEdge>) {
        loop {
            // The client may have disconnected already.
            let Ok((stream, _)) = listener.accept().await else { continue };
            self.0.tasks.spawn(CONNECTION_TASK, self.clone().serve(stream, edge.clone()));
        }
    }

    async fn serve(self, stream: TcpStream, edge: Arc<CallEdge>) {
        // Ignore errors: without `TCP_NODELAY`, small writes are only delayed.
        let _ = stream.set_nodelay(true);
        let service = HttpService::new(move |request| {
            let (proxy, edge) = (self.clone(), Arc::clone(&edge));
            Box::pin(async move {
                let response = CallExchange::new(&proxy, &edge).handle(request).await;
                // An error closes the connection, which is the fault that the caller should see.
                Ok(response.map_err(io::Error::other)?.map(ResponseBody::new))
            })
        });
        let stream = HttpStream::new(stream);
        serve_http(stream, service, HttpOptions::default(), Box::pin(pending())).await;
    }

    pub(crate) async fn upstream(&self, target: &str) -> Option<EdgeUpstream> {
        let mut upstreams = self.0.upstreams.subscribe();
        let known = upstreams.wait_for(|upstreams| upstreams.contains_key(target)).await.ok()?;
        known.get(target).cloned()
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.0.tasks
    }

    /// Records a call. Returns its index, its position among the calls of its edge, and its fault,
    /// or `None` if not recording.
    pub(crate) fn record_call(
        &self,
        request: &PendingCall<'_>,
        call: RecordedCall,
    ) -> Option<(usize, u32, Option<CallFault>)> {
        let mut state = self.state();
        let (nth, fault) = state.injector.as_mut()?.next_fault(request);
        state.calls.push(RecordedCall { nth, fault, ..call });
        Some((state.calls.len() - 1, nth, fault))
    }

    pub(crate) fn record_trace(&self, index: usize, trace: String) {
        // The call is gone if `finish` has already taken the recording.
        if let Some(call) = self.state().calls.get_mut(index) {
            call.trace = Some(trace);
        }
    }

    pub(crate) fn record_response(&self, index: usize, response: RecordedResponse) {
        // The call is gone if `finish` has already taken the recording.
        if let Some(call) = self.state().calls.get_mut(index) {
            call.responses.push(response);
        }
    }

    /// Compares a response with the first one for the same `identity`, or stores it if it is the
    /// first.
    pub(crate) fn compare_with_first_response(
        &self,
        index: usize,
        identity: u64,
        summary: ResponseSummary,
    ) {
        let mut state = self.state();
        let RecordingState { calls, first_responses: first, .. } = &mut *state;
        let Some(call) = calls.get_mut(index) else { return };
        match first.get(&identity) {
            Some(first) => {
                call.difference = call.difference.take().or_else(|| first.compare(&summary));
            }
            None => drop(first.insert(identity, summary)),
        }
    }

    pub(crate) async fn kill(&self, victim: KillTarget) {
        let (done, done_rx) = oneshot::channel();
        // The receiver is dropped when the rehearsal ends.
        if self.0.kills.send(KillRequest { victim, done }).await.is_ok() {
            let _ = done_rx.await;
        }
    }

    fn state(&self) -> MutexGuard<'_, RecordingState> {
        // Ignoring poison is safe: every update completes before anything can panic.
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
