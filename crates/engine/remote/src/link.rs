//! The task that keeps a connection to some member, and has the [`Exchange`] use it.

use std::pin::pin;
use std::time::Duration;

use synod_base::{Backoff, decode_all};
use synod_dial::{DialTarget, SharedEndpoints};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::dial::{Connection, Peer, dial};
use crate::exchange::{Ask, Exchange, Useless};
use crate::wire::{Inbox, Outbox, ToClient};
use crate::{Options, Security};

/// The first pause between rounds over all endpoints.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// How often the member is asked whether it is there, and how long it may say nothing at all.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// How long a member may know no leader before another one is tried: elections are shorter.
const LEADERLESS_MAX: Duration = Duration::from_secs(4);

/// How often those who wait are looked after while there is no connection.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Words taken at a time, so that what they lead to leaves together.
const DRAIN_MAX: usize = 1024;

/// From the client's handles and watches. The channel has no bound of its own: each ask holds a
/// place, and so does who says that it has gone; a flow says one thing per part that it was sent.
#[derive(Debug)]
pub(crate) enum Word {
    Ask(Ask),
    /// The reader of a flow is gone, or who waited for records.
    Dropped(u64),
    /// The reader of a flow took a part.
    Taken(u64),
}

/// A client's connection to the cluster.
pub(crate) struct Link {
    endpoints: SharedEndpoints,
    security: Security,
    pause_max: Duration,
    words: UnboundedReceiver<Word>,
    exchange: Exchange,
    /// Who is at the other end, or was last; before that, why nobody is.
    peer: watch::Sender<Result<Peer, String>>,
    /// What came of the last connection.
    why: String,
}

/// Every handle and watch of the client is gone.
struct Unused;

/// Why a connection is not used any more.
enum End {
    Lost(String),
    Unused,
}

impl From<Useless> for End {
    fn from(Useless(why): Useless) -> Self {
        Self::Lost(why)
    }
}

impl Link {
    pub(crate) fn new(
        options: &Options,
        words: UnboundedReceiver<Word>,
        peer: watch::Sender<Result<Peer, String>>,
    ) -> Self {
        Self {
            endpoints: options.endpoints.clone(),
            security: options.security.clone(),
            pause_max: options.pause_max,
            words,
            exchange: Exchange::new(options.patience),
            peer,
            why: "nobody was tried yet".into(),
        }
    }

    /// Runs until every handle and watch of the client is gone.
    pub(crate) async fn run(mut self) {
        let mut pause = PAUSE_MIN;
        loop {
            let mut tried = Vec::new();
            while let Some(endpoint) = self.untried(&tried) {
                tried.push(endpoint.address.clone());
                match self.visit(&endpoint).await {
                    Ok(true) => pause = PAUSE_MIN,
                    Ok(false) => {}
                    Err(Unused) => return,
                }
            }
            if self.meanwhile(tokio::time::sleep(pause)).await.is_err() {
                return;
            }
            pause = Backoff::new(PAUSE_MIN, self.pause_max).after(pause);
        }
    }

    /// The next address of a round. The addresses may have changed since the round began.
    fn untried(&self, tried: &[String]) -> Option<DialTarget> {
        self.endpoints.addresses().into_iter().find(|one| !tried.contains(&one.address))
    }

    /// Connects to a member and stays with it as long as that is of use. Answers whether it was.
    async fn visit(&mut self, address: &DialTarget) -> Result<bool, Unused> {
        let endpoint = address.address.as_str();
        let (to, security) = (endpoint.to_owned(), self.security.clone());
        let cluster = self.peer.borrow().as_ref().ok().map(|peer| peer.cluster).or(address.cluster);
        let dialled = self.meanwhile(async move { dial(&to, &security, cluster).await }).await?;
        let (was_connected, why) = match dialled {
            Ok(connection) => match self.converse(endpoint, connection).await {
                End::Lost(why) => (true, why),
                End::Unused => return Err(Unused),
            },
            Err(error) => (false, error.to_string()),
        };
        self.why = format!("{endpoint}: {why}");
        tracing::debug!(why = self.why, "no connection to the store");
        self.exchange.on_disconnected(&self.why);
        self.peer.send_if_modified(|peer| match peer {
            Ok(_) => false,
            Err(reason) => {
                reason.clone_from(&self.why);
                true
            }
        });
        Ok(was_connected)
    }

    /// Waits for `future` without a connection. Who asks for something waits, too, but not for ever.
    async fn meanwhile<T>(&mut self, future: impl Future<Output = T>) -> Result<T, Unused> {
        let mut future = pin!(future);
        let mut looks = tokio::time::interval(LOOK_INTERVAL);
        loop {
            tokio::select! {
                biased;
                result = &mut future => return Ok(result),
                _ = looks.tick() => self.exchange.expire(Instant::now(), &self.why),
                word = self.words.recv() => self.take(word.ok_or(Unused)?, None),
            }
        }
    }

    /// Uses a connection until it is lost, or of no more use.
    async fn converse(&mut self, endpoint: &str, connection: Connection) -> End {
        let Connection { stream, mut inbox, peer, address } = connection;
        self.endpoints.on_connected(endpoint, address);
        tracing::debug!(member = %peer.member, "connected to the store");
        drop(self.peer.send_replace(Ok(peer)));
        let (mut reader, writer) = tokio::io::split(stream);
        let outbox = Outbox::default();
        let mut sending = pin!(outbox.flow(writer, SILENCE_MAX));
        let mut pulse = Pulse::new(self.endpoints.clone());
        let mut ticks = tokio::time::interval(PING_INTERVAL);
        outbox.put(|out| self.exchange.on_connected(out));
        loop {
            let (is_full, retry) = (outbox.is_full(), self.exchange.next_retry());
            let step = tokio::select! {
                // Sending first, so that what the last turn brought leaves at once; then what comes
                // in, because it frees places.
                biased;
                error = &mut sending => Err(End::Lost(error.to_string())),
                received = inbox.fill(&mut reader) => match received {
                    Ok(()) => {
                        pulse.heard = Instant::now();
                        outbox.put(|out| self.receive(&mut inbox, out))
                    }
                    Err(error) => Err(End::Lost(error.to_string())),
                },
                word = self.words.recv(), if !is_full => match word {
                    Some(word) => {
                        outbox.put(|out| self.take(word, Some(out)));
                        Ok(())
                    }
                    None => Err(End::Unused),
                },
                () = outbox.taken(), if is_full => Ok(()),
                () = sleep_until(retry), if retry.is_some() => {
                    outbox.put(|out| self.exchange.retry(Instant::now(), out));
                    Ok(())
                }
                _ = ticks.tick() => outbox.put(|out| pulse.take(&mut self.exchange, out)),
            };
            if let Err(end) = step {
                return end;
            }
            if !is_full {
                outbox.put(|out| self.take_waiting(out));
            }
        }
    }

    /// Takes all frames that are here.
    fn receive(&mut self, inbox: &mut Inbox, out: &mut Vec<u8>) -> Result<(), End> {
        let now = Instant::now();
        loop {
            match inbox.take() {
                Ok(None) => return Ok(()),
                Ok(Some(frame)) => {
                    let message: ToClient = decode_all(frame)
                        .map_err(|error| End::Lost(format!("it can't be understood: {error}")))?;
                    self.exchange.receive(now, message, out)?;
                }
                Err(error) => return Err(End::Lost(error.to_string())),
            }
        }
    }

    /// Takes what waits already, so that it leaves together.
    fn take_waiting(&mut self, out: &mut Vec<u8>) {
        for _ in 0..DRAIN_MAX {
            let Ok(word) = self.words.try_recv() else { return };
            self.take(word, Some(out));
        }
    }

    fn take(&mut self, word: Word, out: Option<&mut Vec<u8>>) {
        match word {
            Word::Ask(ask) => self.exchange.ask(Instant::now(), ask, out),
            Word::Dropped(flow) => self.exchange.on_dropped(flow, out),
            Word::Taken(flow) => self.exchange.on_taken(flow, out),
        }
    }
}

/// Whether the member lives, and is part of a cluster that does.
struct Pulse {
    endpoints: SharedEndpoints,
    heard: Instant,
    is_asked: bool,
    leaderless: Option<Instant>,
}

impl Pulse {
    fn new(endpoints: SharedEndpoints) -> Self {
        Self { endpoints, heard: Instant::now(), is_asked: false, leaderless: None }
    }

    /// Looks at what the member said since the last time, and asks it anew.
    fn take(&mut self, exchange: &mut Exchange, out: &mut Vec<u8>) -> Result<(), End> {
        let now = Instant::now();
        match exchange.pong() {
            None if !self.is_asked => {}
            None if now.duration_since(self.heard) < SILENCE_MAX => return Ok(()),
            None => return Err(End::Lost(format!("it said nothing for {SILENCE_MAX:?}"))),
            Some(pong) if pong.has_leader => self.leaderless = None,
            Some(_) => {
                let since = *self.leaderless.get_or_insert(now);
                let has_others = self.endpoints.addresses().len() > 1;
                if has_others && now.duration_since(since) >= LEADERLESS_MAX {
                    return Err(End::Lost("it knows no leader".into()));
                }
            }
        }
        self.is_asked = true;
        exchange.ping(out);
        Ok(())
    }
}

async fn sleep_until(instant: Option<Instant>) {
    match instant {
        Some(instant) => tokio::time::sleep_until(instant).await,
        None => std::future::pending().await,
    }
}
