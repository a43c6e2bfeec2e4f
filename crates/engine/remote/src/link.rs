//! The task that keeps a connection to some member, and has the [`Multiplexer`] use it.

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

/// The first pause between rounds over all endpoints.
const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// How often the member is asked whether it is there, and how long it may say nothing at all.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a member may know no leader before another one is tried: elections are shorter.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(4);

/// How often those who wait are looked after while there is no connection.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(100);

/// Words taken at a time, so that what they lead to leaves together.
const DRAIN_MAX: usize = 1024;

/// From the client's handles and watches. The channel has no bound of its own: each ask holds a
/// place, and so does who says that it has gone; a flow says one thing per part that it was sent.
#[derive(Debug)]
pub(crate) enum LinkCommand {
    Call(OutgoingCall),
    /// The reader of a flow is gone, or who waited for records.
    Dropped(u64),
    /// The reader of a flow took a part.
    Consumed(u64),
}

/// A client's connection to the cluster.
pub(crate) struct ClusterLink {
    endpoints: SharedEndpoints,
    security: RemoteSecurity,
    backoff_max: Duration,
    commands: UnboundedReceiver<LinkCommand>,
    multiplexer: Multiplexer,
    /// Who is at the other end, or was last; before that, why nobody is.
    peer: watch::Sender<Result<ConnectedMember, String>>,
    /// What came of the last connection.
    last_error: String,
}

/// Every handle and watch of the client is gone.
struct ClientDropped;

/// Why a connection is not used any more.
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
            commands,
            multiplexer: Multiplexer::new(options.timeout),
            peer,
            last_error: "nobody was tried yet".into(),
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

    /// The next address of a round. The addresses may have changed since the round began.
    fn next_untried(&self, tried: &[String]) -> Option<DialTarget> {
        self.endpoints.addresses().into_iter().find(|one| !tried.contains(&one.address))
    }

    /// Connects to a member and stays with it as long as that is of use. Answers whether it was.
    async fn connect_and_run(&mut self, address: &DialTarget) -> Result<bool, ClientDropped> {
        let endpoint = address.address.as_str();
        let (to, security) = (endpoint.to_owned(), self.security.clone());
        let cluster = self.peer.borrow().as_ref().ok().map(|peer| peer.cluster).or(address.cluster);
        let dialled =
            self.while_disconnected(async move { dial(&to, &security, cluster).await }).await?;
        let (was_connected, reason) = match dialled {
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

    /// Waits for `future` without a connection. Who asks for something waits, too, but not for ever.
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

    /// Uses a connection until it is lost, or of no more use.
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
        let mut keepalive = MemberKeepalive::new(self.endpoints.clone());
        let mut ticks = tokio::time::interval(PING_INTERVAL);
        outbox.put(|out| self.multiplexer.on_connected(out));
        loop {
            let (is_full, retry) = (outbox.is_full(), self.multiplexer.next_retry());
            let step = tokio::select! {
                // Sending first, so that what the last turn brought leaves at once; then what comes
                // in, because it frees places.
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
                () = sleep_until(retry), if retry.is_some() => {
                    outbox.put(|out| self.multiplexer.retry(Instant::now(), out));
                    Ok(())
                }
                _ = ticks.tick() => outbox.put(|out| keepalive.tick(&mut self.multiplexer, out)),
            };
            if let Err(end) = step {
                return end;
            }
            if !is_full {
                outbox.put(|out| self.drain_commands(out));
            }
        }
    }

    /// Takes all frames that are here.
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
                        DisconnectReason::Lost(format!("it can't be understood: {error}"))
                    })?;
                    self.multiplexer.receive(now, message, out)?;
                }
                Err(error) => return Err(DisconnectReason::Lost(error.to_string())),
            }
        }
    }

    /// Takes what waits already, so that it leaves together.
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

/// Whether the member lives, and is part of a cluster that does.
struct MemberKeepalive {
    endpoints: SharedEndpoints,
    last_received: Instant,
    has_pinged: bool,
    leaderless_since: Option<Instant>,
}

impl MemberKeepalive {
    fn new(endpoints: SharedEndpoints) -> Self {
        Self { endpoints, last_received: Instant::now(), has_pinged: false, leaderless_since: None }
    }

    /// Looks at what the member said since the last time, and asks it anew.
    fn tick(
        &mut self,
        multiplexer: &mut Multiplexer,
        out: &mut Vec<u8>,
    ) -> Result<(), DisconnectReason> {
        let now = Instant::now();
        match multiplexer.pong() {
            None if !self.has_pinged => {}
            None if now.duration_since(self.last_received) < IDLE_TIMEOUT => return Ok(()),
            None => {
                return Err(DisconnectReason::Lost(format!("it said nothing for {IDLE_TIMEOUT:?}")));
            }
            Some(pong) if pong.has_leader => self.leaderless_since = None,
            Some(_) => {
                let since = *self.leaderless_since.get_or_insert(now);
                let has_others = self.endpoints.addresses().len() > 1;
                if has_others && now.duration_since(since) >= LEADERLESS_TIMEOUT {
                    return Err(DisconnectReason::Lost("it knows no leader".into()));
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
