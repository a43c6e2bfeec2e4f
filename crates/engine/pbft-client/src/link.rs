//! The connection to one member, which may be slow, silent or lying.
//!
//! A call is open as long as its [`Asked`] lives. The link sends open calls when the connection has room,
//! and sends them again on the next connection. Nothing else is queued, so a member that takes nothing
//! holds no memory and delays nobody.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use synod_base::{Backoff, decode_all};
use synod_remote::Security;
use synod_remote::dial::{Connection, dial};
use synod_remote::wire::{
    Call, Inbox, Outbox, REQUEST_BYTES_MAX, Reply, ToClient, ToMember, push_frame,
};
use synod_store::ChangeError;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::text::tame;

/// The delays between connection attempts.
const BACKOFF: Backoff = Backoff::from_millis(20, 500);

/// How long a member may answer nothing. It is asked for its overview more often.
const SILENCE_MAX: Duration = Duration::from_secs(8);

/// The longest frame that a member may send. Reads are cut far below it, but not those in a transaction.
const FRAME_BYTES_MAX: usize = 64 << 20;

/// One member's unchecked word.
pub(crate) type Said = Result<Reply, ChangeError>;

/// Clones are the same link.
#[derive(Clone, Debug, Default)]
pub(crate) struct Link(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    next_id: u64,
    open: BTreeMap<u64, (Call, oneshot::Sender<Said>)>,
    /// The open calls below this id have been sent on this connection.
    sent_below: u64,
    /// Calls that were sent, and that nobody waits for any more.
    closed: Vec<u64>,
    /// How many more answers this connection may bring.
    owed: u64,
    /// Why there is no connection.
    trouble: Option<String>,
}

/// Completes with the member's answer. Dropping it ends the member's work.
#[derive(Debug)]
pub(crate) struct Asked {
    id: u64,
    link: Link,
    answer: oneshot::Receiver<Said>,
}

impl Link {
    pub(crate) fn ask(&self, call: Call) -> Asked {
        let (sender, answer) = oneshot::channel();
        let mut state = self.state();
        let id = state.next_id;
        state.next_id += 1;
        state.open.insert(id, (call, sender));
        self.0.changed.notify_one();
        Asked { id, link: self.clone(), answer }
    }

    pub(crate) fn trouble(&self) -> Option<String> {
        self.state().trouble.clone()
    }

    /// Keeps a connection to `address`, until the future is dropped.
    pub(crate) async fn run(self, address: String) {
        let mut pause = BACKOFF.min;
        loop {
            let began = Instant::now();
            let why = self.visit(&address, &Security::Plain).await;
            tracing::debug!(address, why, "no connection to a member");
            self.state().trouble = Some(why);
            pause = if began.elapsed() > BACKOFF.max { BACKOFF.min } else { BACKOFF.after(pause) };
            tokio::time::sleep(pause).await;
        }
    }

    /// Connects, uses the connection until it ends, and answers why it did.
    async fn visit(&self, address: &str, security: &Security) -> String {
        match dial(address, security, None).await {
            Ok(connection) => tame(&self.converse(connection).await),
            Err(error) => tame(&error),
        }
    }

    async fn converse(&self, Connection { stream, mut inbox, .. }: Connection) -> String {
        self.state().on_connected();
        inbox.allow(FRAME_BYTES_MAX);
        let (mut reader, writer) = tokio::io::split(stream);
        let outbox = Outbox::default();
        let mut sending = pin!(outbox.flow(writer, SILENCE_MAX));
        let mut looks = tokio::time::interval(SILENCE_MAX / 4);
        let mut heard = Instant::now();
        loop {
            let is_full = outbox.is_full();
            if !is_full && self.state().has_news() {
                outbox.put(|out| self.state().send(out));
            }
            tokio::select! {
                // Sending first, so that what was just put in leaves at once.
                biased;
                error = &mut sending => return error.to_string(),
                received = inbox.fill(&mut reader) => {
                    heard = Instant::now();
                    let received = received.map_err(|error| error.to_string());
                    if let Err(why) = received.and_then(|()| self.receive(&mut inbox)) {
                        return why;
                    }
                }
                () = self.0.changed.notified(), if !is_full => {}
                () = outbox.taken(), if is_full => {}
                _ = looks.tick() => if heard.elapsed() > SILENCE_MAX {
                    return format!("it said nothing for {SILENCE_MAX:?}");
                },
            }
        }
    }

    /// Takes all frames that are here.
    fn receive(&self, inbox: &mut Inbox) -> Result<(), String> {
        while let Some(frame) = inbox.take().map_err(|error| error.to_string())? {
            match decode_all(frame).map_err(|error| format!("it can't be understood: {error}"))? {
                ToClient::Answer { id, answer } => self.state().on_answer(id, answer)?,
                ToClient::Closing { reason } => return Err(format!("it closed: {reason}")),
                _ => return Err("it sent what was not asked for".into()),
            }
        }
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().expect("nothing panics under the lock")
    }
}

/// Asks one thing over a connection of its own.
pub(crate) async fn ask_once(
    address: &str,
    security: &Security,
    call: Call,
    patience: Duration,
) -> Result<Reply, String> {
    let link = Link::default();
    let mut asked = link.ask(call);
    tokio::select! {
        // The answer first, since the connection may end right behind it.
        biased;
        said = &mut asked => said.map_err(|error| tame(&error)),
        why = link.visit(address, security) => match asked.answer.try_recv() {
            Ok(said) => said.map_err(|error| tame(&error)),
            Err(_) => Err(why),
        },
        () = tokio::time::sleep(patience) => Err(format!("no answer within {patience:?}")),
    }
}

impl State {
    fn on_connected(&mut self) {
        (self.sent_below, self.owed, self.trouble) = (0, 0, None);
        self.closed.clear();
    }

    fn has_news(&self) -> bool {
        self.sent_below < self.next_id || !self.closed.is_empty()
    }

    fn send(&mut self, out: &mut Vec<u8>) {
        let mut push = |message| {
            push_frame(out, REQUEST_BYTES_MAX, &message).expect("callers bound their calls");
        };
        self.closed.drain(..).for_each(|id| push(ToMember::Close { id }));
        for (id, (call, _)) in self.open.range(self.sent_below..) {
            push(ToMember::Call { id: *id, call: call.clone() });
            self.owed += 1;
        }
        self.sent_below = self.next_id;
    }

    /// Answers are counted, because a flood of them would cost the client time.
    fn on_answer(&mut self, id: u64, said: Said) -> Result<(), &'static str> {
        self.owed = self.owed.checked_sub(1).ok_or("it sent more answers than it got calls")?;
        if let Some((_, answer)) = self.open.remove(&id) {
            drop(answer.send(said));
        }
        Ok(())
    }
}

impl Future for Asked {
    type Output = Said;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Said> {
        let answer = Pin::new(&mut self.answer).poll(context);
        answer.map(|said| said.expect("the link keeps a call until it is answered"))
    }
}

impl Drop for Asked {
    fn drop(&mut self) {
        let mut state = self.link.state();
        if state.open.remove(&self.id).is_some() && self.id < state.sent_below {
            state.closed.push(self.id);
            self.link.0.changed.notify_one();
        }
    }
}
