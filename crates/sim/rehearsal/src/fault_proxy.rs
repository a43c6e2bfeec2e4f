//! Who stands between services and those who call them.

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

const LISTENER: TaskKind = TaskKind::transient("rehearsal-listener");
const CALLER: TaskKind = TaskKind::transient("rehearsal-caller");

/// Kills are done one after the other, and each is waited for.
const KILLS_WAITING_MAX: usize = 16;

/// A way from a caller to a called service. Each has a port of its own, so that it is known who calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallEdge {
    /// What kind of caller it begins at.
    pub caller: CallerKind,
    pub from: String,
    pub to: String,
    /// What its upstream is listed by.
    pub target: String,
}

/// Where calls are sent on to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EdgeUpstream {
    pub address: SocketAddr,
    /// The name that is called there, if not the address.
    pub host: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KillTarget {
    Daemon,
    DataPlane,
    /// An instance of this service.
    Instance(String),
    /// A member of the cluster in which Synod keeps the app.
    Member,
}

/// Asks for a kill. The call that it belongs to waits until it is `done`.
#[derive(Debug)]
pub struct KillRequest {
    pub victim: KillTarget,
    /// To be told, or dropped, afterwards.
    pub done: oneshot::Sender<()>,
}

/// Stands between services and those who call them. Calls pass unnoticed until a storm begins.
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
    /// By identity, what was said first of something that may be asked for again.
    first_responses: BTreeMap<u64, ResponseSummary>,
}

impl FaultProxy {
    /// One whose connections are `tasks`, and the kills that it asks for.
    #[must_use]
    pub fn new(tasks: &Tasks) -> (Self, mpsc::Receiver<KillRequest>) {
        let (kills, kill_rx) = mpsc::channel(KILLS_WAITING_MAX);
        let (state, upstreams) = (Mutex::default(), watch::Sender::default());
        (Self(Arc::new(FaultProxyInner { state, upstreams, kills, tasks: tasks.child() })), kill_rx)
    }

    /// Takes the calls of an edge from now on, at the address that it returns.
    ///
    /// # Errors
    /// When no port is free.
    pub async fn listen(&self, edge: CallEdge) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        self.0.tasks.spawn(LISTENER, self.clone().accept(listener, Arc::new(edge)));
        Ok(address)
    }

    /// Says where the calls go. Those that came before wait for it.
    pub fn set_upstreams(&self, upstreams: BTreeMap<String, EdgeUpstream>) {
        self.0.upstreams.send_replace(upstreams);
    }

    /// Writes calls down from now on, and does to them what the storm says.
    pub fn start(&self, injector: FaultInjector) {
        *self.state() = RecordingState { injector: Some(injector), ..RecordingState::default() };
    }

    /// Does nothing more to calls, and goes on writing them down.
    pub fn disable_faults(&self) {
        if let Some(injector) = &mut self.state().injector {
            injector.disable();
        }
    }

    /// Lets calls pass again, and returns those of the storm. What one of them still waits for is not in it.
    #[must_use]
    pub fn finish(&self) -> Vec<RecordedCall> {
        std::mem::take(&mut *self.state()).calls
    }

    async fn accept(self, listener: TcpListener, edge: Arc<CallEdge>) {
        loop {
            // Whoever has hung up already is nobody to serve.
            let Ok((stream, _)) = listener.accept().await else { continue };
            self.0.tasks.spawn(CALLER, self.clone().serve(stream, edge.clone()));
        }
    }

    async fn serve(self, stream: TcpStream, edge: Arc<CallEdge>) {
        // Only delays what is small.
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

    /// Writes a call down and says by which number it is known, the how many of its kind it is, and what it meets.
    /// `None` when there is no storm.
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

    /// Writes down which trace was begun for a call.
    pub(crate) fn record_trace(&self, index: usize, trace: String) {
        // The storm may be over.
        if let Some(call) = self.state().calls.get_mut(index) {
            call.trace = Some(trace);
        }
    }

    /// Writes down what came back.
    pub(crate) fn record_response(&self, index: usize, response: RecordedResponse) {
        // The storm may be over.
        if let Some(call) = self.state().calls.get_mut(index) {
            call.responses.push(response);
        }
    }

    /// Compares what was said with what was said first, when the same was asked for before.
    pub(crate) fn compare(&self, index: usize, identity: u64, summary: ResponseSummary) {
        let mut state = self.state();
        let RecordingState { calls, first_responses: first, .. } = &mut *state;
        let Some(call) = calls.get_mut(index) else { return };
        match first.get(&identity) {
            Some(first) => {
                call.difference = call.difference.take().or_else(|| first.compare(&summary))
            }
            None => drop(first.insert(identity, summary)),
        }
    }

    pub(crate) async fn kill(&self, victim: KillTarget) {
        let (done, is_done) = oneshot::channel();
        // Nobody kills any more when the rehearsal ends.
        if self.0.kills.send(KillRequest { victim, done }).await.is_ok() {
            let _ = is_done.await;
        }
    }

    fn state(&self) -> MutexGuard<'_, RecordingState> {
        // Each change of it is whole before anything can panic.
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
