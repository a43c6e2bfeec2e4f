//! The task that keeps a connection to one of the members and drives the [`Multiplexer`].

use std::pin::pin;
use std::time::Duration;

use synod_base::{Backoff, decode_all};
use synod_dial::{DialTarget, SharedEndpoints};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::dial::{ConnectedMember, NativeConnection, dial};
use crate::multiplexer::{BadConnectionError, Multiplexer, OutgoingCall};
use crate::wire::{FrameBuffer, FrameOutbox, ToClient};
use crate::{RemoteOptions, RemoteSecurity};

/// The initial delay between rounds over all endpoints.
const BACKOFF_MIN: Duration = Duration::from_millis(50);

const PING_INTERVAL: Duration = Duration::from_secs(2);
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time a member may be without a leader before the client fails over. Longer than an election.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(4);

/// The interval at which call timeouts are checked while disconnected.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum number of commands batched into one write.
const DRAIN_MAX: usize = 1024;

/// A command from a client handle or a response stream. The channel can be unbounded: each call or
/// cancellation requires one of the client's limited in-flight permits, and a stream sends only one
/// command per part that it receives.
#[derive(Debug)]
pub(crate) enum LinkCommand {
    Call(OutgoingCall),
    /// A stream's reader or a long poll was dropped.
    Dropped(u64),
    /// A stream's reader consumed a part.
    Consumed(u64),
}

/// A client's connection to the cluster.
pub(crate) struct ClusterLink {
    endpoints: SharedEndpoints,
    security: RemoteSecurity,
    backoff_max: Duration,
    failover_timeout: Option<Duration>,
    commands: UnboundedReceiver<LinkCommand>,
    multiplexer: Multiplexer,
    /// The current or most recent member. Holds the connection error until the first success.
    peer: watch::Sender<Result<ConnectedMember, String>>,
    last_error: String,
}

/// Every handle and watch of the client is gone.
struct ClientDropped;

enum DisconnectReason {
    Lost(String),
    ClientDropped,
}

impl From<BadConnectionError> for DisconnectReason {
    fn from(BadConnectionError(reason): BadConnectionError) -> Self {
        Self::Lost(reason)
    }
}

impl ClusterLink {
    pub(crate) fn new(
        options: &RemoteOptions,
        commands: UnboundedReceiver<LinkCommand>,
        peer: watch::Sender<Result<ConnectedMember, String>>,
    ) -> Self {
        Self {
            endpoints: options.endpoints.clone(),
            security: options.security.clone(),
            backoff_max: options.backoff_max,
            failover_timeout: options.failover_timeout,
            commands,
            multiplexer: Multiplexer::new(options.timeout),
            peer,
            last_error: "no endpoint was tried yet".into(),
        }
    }

    /// Runs until every handle and watch of the client is gone.
    pub(crate) async fn run(mut self) {
        let mut delay = BACKOFF_MIN;
        loop {
            let mut tried = Vec::new();
            while let Some(endpoint) = self.next_untried(&tried) {
                tried.push(endpoint.address.clone());
                match self.connect_and_run(&endpoint).await {
                    Ok(true) => delay = BACKOFF_MIN,
                    Ok(false) => {}
                    Err(ClientDropped) => return,
                }
            }
            if self.while_disconnected(tokio::time::sleep(delay)).await.is_err() {
                return;
            }
            delay = Backoff::new(BACKOFF_MIN, self.backoff_max).after(delay);
        }
    }

    /// Returns the next address to try in this round. The list may have changed since the round
    /// started.
    fn next_untried(&self, tried: &[String]) -> Option<DialTarget> {
        self.endpoints.addresses().into_iter().find(|target| !tried.contains(&target.address))
    }

    /// Connects to a member and uses the connection until it fails. Returns whether connecting
    /// succeeded.
    async fn connect_and_run(&mut self, target: &DialTarget) -> Result<bool, ClientDropped> {
        let endpoint = target.address.as_str();
        let (owned_endpoint, security) = (endpoint.to_owned(), self.security.clone());
        let cluster = self.peer.borrow().as_ref().ok().map(|peer| peer.cluster).or(target.cluster);
        let dial_result = self
            .while_disconnected(async move { dial(&owned_endpoint, &security, cluster).await })
            .await?;
        let (was_connected, reason) = match dial_result {
            Ok(connection) => match self.run_connection(endpoint, connection).await {
                DisconnectReason::Lost(reason) => (true, reason),
                DisconnectReason::ClientDropped => return Err(ClientDropped),
            },
            Err(error) => (false, error.to_string()),
        };
        self.last_error = format!("{endpoint}: {reason}");
        tracing::debug!(why = self.last_error, "no connection to the store");
        self.multiplexer.on_disconnected(&self.last_error);
        self.peer.send_if_modified(|peer| match peer {
            Ok(_) => false,
            Err(reason) => {
                reason.clone_from(&self.last_error);
                true
            }
        });
        Ok(was_connected)
    }

    /// Awaits `future` while disconnected, queueing new calls and expiring overdue ones.
    async fn while_disconnected<T>(
        &mut self,
        future: impl Future<Output = T>,
    ) -> Result<T, ClientDropped> {
        let mut future = pin!(future);
        let mut ticks = tokio::time::interval(EXPIRY_INTERVAL);
        loop {
            tokio::select! {
                biased;
                result = &mut future => return Ok(result),
                _ = ticks.tick() => self.multiplexer.expire(Instant::now(), &self.last_error),
                command = self.commands.recv() => self.handle_command(command.ok_or(ClientDropped)?, None),
            }
        }
    }

    /// Drives a connection until it is lost or must be abandoned.
    async fn run_connection(
        &mut self,
        endpoint: &str,
        connection: NativeConnection,
    ) -> DisconnectReason {
        let NativeConnection { stream, mut inbox, peer, address } = connection;
        self.endpoints.on_connected(endpoint, address);
        tracing::debug!(member = %peer.member, "connected to the store");
        drop(self.peer.send_replace(Ok(peer)));
        let (mut reader, writer) = tokio::io::split(stream);
        let outbox = FrameOutbox::default();
        let mut sending = pin!(outbox.run_writer(writer, IDLE_TIMEOUT));
        let mut keepalive = MemberKeepalive::new(self.endpoints.clone(), self.failover_timeout);
        let ping_interval = self.failover_timeout.map_or(PING_INTERVAL, |timeout| timeout / 5);
        let mut ticks = tokio::time::interval(ping_interval);
        outbox.put(|out| self.multiplexer.on_connected(out));
        loop {
            let (is_full, retry_at) = (outbox.is_full(), self.multiplexer.next_retry());
            let step = tokio::select! {
                // Poll the writer first, so that queued frames are sent immediately. Responses come
                // next, because they free permits.
                biased;
                error = &mut sending => Err(DisconnectReason::Lost(error.to_string())),
                received = inbox.fill(&mut reader) => match received {
                    Ok(()) => {
                        keepalive.last_received = Instant::now();
                        outbox.put(|out| self.receive(&mut inbox, out))
                    }
                    Err(error) => Err(DisconnectReason::Lost(error.to_string())),
                },
                command = self.commands.recv(), if !is_full => match command {
                    Some(command) => {
                        outbox.put(|out| self.handle_command(command, Some(out)));
                        Ok(())
                    }
                    None => Err(DisconnectReason::ClientDropped),
                },
                () = outbox.drained(), if is_full => Ok(()),
                () = sleep_until(retry_at), if retry_at.is_some() => {
                    outbox.put(|out| self.multiplexer.retry(Instant::now(), out));
                    Ok(())
                }
                _ = ticks.tick() => outbox.put(|out| keepalive.tick(&mut self.multiplexer, out)),
            };
            if let Err(reason) = step {
                return reason;
            }
            if !is_full {
                outbox.put(|out| self.drain_commands(out));
            }
        }
    }

    /// Handles all complete frames in the buffer.
    fn receive(
        &mut self,
        inbox: &mut FrameBuffer,
        out: &mut Vec<u8>,
    ) -> Result<(), DisconnectReason> {
        let now = Instant::now();
        loop {
            match inbox.next_frame() {
                Ok(None) => return Ok(()),
                Ok(Some(frame)) => {
                    let message: ToClient = decode_all(frame).map_err(|error| {
                        DisconnectReason::Lost(format!("failed to decode the response: {error}"))
                    })?;
                    self.multiplexer.receive(now, message, out)?;
                }
                Err(error) => return Err(DisconnectReason::Lost(error.to_string())),
            }
        }
    }

    /// Handles the queued commands, so that their frames share one write.
    fn drain_commands(&mut self, out: &mut Vec<u8>) {
        for _ in 0..DRAIN_MAX {
            let Ok(command) = self.commands.try_recv() else { return };
            self.handle_command(command, Some(out));
        }
    }

    fn handle_command(&mut self, command: LinkCommand, out: Option<&mut Vec<u8>>) {
        match command {
            LinkCommand::Call(request) => self.multiplexer.submit(Instant::now(), request, out),
            LinkCommand::Dropped(id) => self.multiplexer.on_dropped(id, out),
            LinkCommand::Consumed(id) => self.multiplexer.on_consumed(id, out),
        }
    }
}

/// Checks that the member is responsive and has a leader.
struct MemberKeepalive {
    endpoints: SharedEndpoints,
    failover_timeout: Option<Duration>,
    last_received: Instant,
    has_pinged: bool,
    leaderless_since: Option<Instant>,
}

impl MemberKeepalive {
    fn new(endpoints: SharedEndpoints, failover_timeout: Option<Duration>) -> Self {
        Self {
            endpoints,
            failover_timeout,
            last_received: Instant::now(),
            has_pinged: false,
            leaderless_since: None,
        }
    }

    /// Evaluates the last ping and sends the next one.
    fn tick(
        &mut self,
        multiplexer: &mut Multiplexer,
        out: &mut Vec<u8>,
    ) -> Result<(), DisconnectReason> {
        let now = Instant::now();
        let has_other_endpoints = self.endpoints.addresses().len() > 1;
        let failover_timeout = self.failover_timeout.filter(|_| has_other_endpoints);
        let idle_timeout = failover_timeout.unwrap_or(IDLE_TIMEOUT);
        match multiplexer.pong() {
            None if !self.has_pinged => {}
            None if now.duration_since(self.last_received) < idle_timeout => return Ok(()),
            None => {
                return Err(DisconnectReason::Lost(format!("no response for {idle_timeout:?}")));
            }
            Some(pong) if pong.has_leader => self.leaderless_since = None,
            Some(_) => {
                let since = *self.leaderless_since.get_or_insert(now);
                let timeout = failover_timeout.unwrap_or(LEADERLESS_TIMEOUT);
                if has_other_endpoints && now.duration_since(since) >= timeout {
                    return Err(DisconnectReason::Lost("the member has no leader".into()));
                }
            }
        }
        self.has_pinged = true;
        multiplexer.ping(out);
        Ok(())
    }
}

async fn sleep_until(instant: Option<Instant>) {
    match instant {
        Some(instant) => tokio::time::sleep_until(instant).await,
        None => std::future::pending().await,
    }
}
