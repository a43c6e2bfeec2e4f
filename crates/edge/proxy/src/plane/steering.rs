//! The side that steers: the daemon's.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use synod_store::{BoxFuture, Revision};
use synod_sys::clock::now_us;
use synod_task::Tasks;
use tokio::sync::watch;
use tokio::time::sleep;

use super::lately::Lately;
use super::line::{Receiver, Sender, connect};
use super::message::{Setup, ToDaemon, ToPlane};
use super::pulse::Pulse;
use super::stand_in::StandIn;
use crate::downstream::GATEWAY;
use crate::{
    FailedConnection, Inherited, OnFailedConnection, Rejected, RequestSpan, Served, ServedSoFar,
};

/// How often a data plane is asked whether it is there.
const ASK: Duration = Duration::from_secs(2);
/// How often in a row it may be found to do nothing before it counts as one that hangs.
const STILL_MAX: u32 = 3;
/// The same before it has said anything: with too many connections it pauses before it takes the daemon's.
const STILL_AT_FIRST: u32 = 7;

/// How many services and routes are counted before all are forgotten: those of apps that are gone stay until then.
const SERVED_MAX: usize = 10_000;

/// What was served so far.
struct Counted {
    /// By service and route.
    services: BTreeMap<(String, String), Served>,
    /// When more was told last.
    until: SystemTime,
    lately: Lately,
}

/// What is done with the spans of requests.
type OnSpans = Box<dyn Fn(Vec<RequestSpan>) + Send + Sync>;

/// What a daemon knows of its data plane, whichever process that is at the moment.
pub struct View {
    routed: watch::Sender<Revision>,
    applied: watch::Sender<Revision>,
    /// What each has applied that still has requests.
    progress: Mutex<BTreeMap<u32, Revision>>,
    rejected: Mutex<Vec<Rejected>>,
    /// Copies, so that connections wait in the system's queue while nobody accepts them.
    listeners: Mutex<Inherited>,
    /// Those of them where no HTTP is spoken.
    tcp: Mutex<BTreeSet<String>>,
    /// The daemon's own, of which the data plane keeps a copy.
    own: Mutex<Option<TcpListener>>,
    on_failed_connection: OnFailedConnection,
    served: Mutex<Counted>,
    on_spans: OnSpans,
    /// Whether there is one that has the listeners.
    serves: watch::Sender<bool>,
}

/// A connection to a data plane.
pub struct Steering {
    number: u32,
    sender: Sender,
    receiver: Receiver,
    setup: Option<Setup>,
    is_retired: bool,
}

impl View {
    /// Nothing is known yet.
    #[must_use]
    pub fn new(on_failed_connection: OnFailedConnection) -> Self {
        Self {
            routed: watch::Sender::new(Revision::ZERO),
            applied: watch::Sender::new(Revision::ZERO),
            progress: Mutex::default(),
            rejected: Mutex::default(),
            listeners: Mutex::default(),
            tcp: Mutex::default(),
            own: Mutex::default(),
            on_failed_connection,
            served: Mutex::new(Counted {
                lately: Lately { since_us: now_us(), ..Lately::default() },
                services: BTreeMap::new(),
                until: SystemTime::now(),
            }),
            on_spans: Box::new(drop),
            serves: watch::Sender::new(false),
        }
    }

    /// The same, but `told` gets the spans of requests. It must not block.
    #[must_use]
    pub fn with_spans(self, told: impl Fn(Vec<RequestSpan>) + Send + Sync + 'static) -> Self {
        Self { on_spans: Box::new(told), ..self }
    }

    /// What services were asked since this daemon began.
    #[must_use]
    pub fn traffic(&self) -> ServedSoFar {
        let served = self.served.lock();
        ServedSoFar { services: served.services.values().cloned().collect(), until: served.until }
    }

    /// What the services of an app were asked since a time, as far as that is still known by slices.
    #[must_use]
    pub fn lately(&self, app: &str, since_us: u64) -> Lately {
        self.served.lock().lately.of(app, since_us)
    }

    fn count(&self, services: Vec<Served>) {
        let mut counted = self.served.lock();
        if !services.is_empty() {
            counted.until = SystemTime::now();
            counted.lately.count(now_us(), &services);
        }
        let served = &mut counted.services;
        for more in services {
            let key = (more.service.clone(), more.route.clone());
            if served.len() >= SERVED_MAX && !served.contains_key(&key) {
                served.clear();
            }
            match served.entry(key) {
                Entry::Occupied(mut known) => known.get_mut().add(&more),
                Entry::Vacant(place) => drop(place.insert(more)),
            }
        }
    }

    /// Completes when there is a data plane that serves.
    pub async fn served(&self) {
        // The sender is ours, so it is not gone.
        let _ = self.serves.subscribe().wait_for(|serves| *serves).await;
    }

    /// As [`Gateway::routed`](crate::Gateway::routed).
    #[must_use]
    pub fn routed(&self) -> watch::Receiver<Revision> {
        self.routed.subscribe()
    }

    /// As [`Gateway::applied`](crate::Gateway::applied).
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<Revision> {
        self.applied.subscribe()
    }

    /// The objects that are not applied.
    #[must_use]
    pub fn rejected(&self) -> Vec<Rejected> {
        self.rejected.lock().clone()
    }

    /// Where the gateway listens, if it does.
    #[must_use]
    pub fn gateway(&self) -> Option<SocketAddr> {
        self.listeners.lock().get(GATEWAY).and_then(|socket| socket.local_addr().ok())
    }

    /// Has the next data plane serve the gateway here, and not where the one before did.
    pub fn move_gateway(&self, socket: TcpListener) {
        self.listeners.lock().insert(GATEWAY.to_owned(), socket);
    }

    /// Has the data plane keep a copy of the daemon's own listener, so that connections wait there while one daemon
    /// follows another.
    pub fn keep(&self, socket: TcpListener) {
        *self.own.lock() = Some(socket);
    }

    /// The listener that the data plane keeps, if there is one.
    ///
    /// # Errors
    /// When there are no descriptors left.
    pub fn kept(&self) -> io::Result<Option<TcpListener>> {
        self.own.lock().as_ref().map(TcpListener::try_clone).transpose()
    }

    /// Copies of the listeners.
    ///
    /// # Errors
    /// When there are no descriptors left.
    pub fn listeners(&self) -> io::Result<Inherited> {
        let listeners = self.listeners.lock();
        listeners.iter().map(|(name, socket)| Ok((name.clone(), socket.try_clone()?))).collect()
    }

    /// Answers in the place of a data plane that does not come, with `reason`, until this is dropped.
    ///
    /// # Errors
    /// When there are no descriptors left.
    pub fn stand_in(&self, reason: &str, tasks: &Tasks) -> io::Result<StandIn> {
        StandIn::start(self.listeners()?, &self.tcp.lock(), reason, tasks)
    }

    /// Retires the data plane at this socket, if there is one, as [`Steering::retire`] does. Withdrawals wait for
    /// it from this call on.
    pub fn retire(
        self: &Arc<Self>,
        socket: PathBuf,
        number: u32,
    ) -> impl Future<Output = ()> + use<> {
        self.has_applied(number, Some(Revision::ZERO));
        let view = Arc::clone(self);
        async move {
            match Steering::connect(&socket, number).await {
                Ok(steering) => steering.retire(&view).await,
                Err(_) => view.has_applied(number, None),
            }
        }
    }

    /// Lets go of the listeners: what has yet to be accepted is refused unless somebody else has them.
    pub fn close(&self) {
        self.listeners.lock().clear();
    }

    /// A withdrawn endpoint is done with when no data plane has requests for it. One that has ended has none.
    fn has_applied(&self, number: u32, applied: Option<Revision>) {
        let mut progress = self.progress.lock();
        match applied {
            Some(applied) => drop(progress.insert(number, applied)),
            None => drop(progress.remove(&number)),
        }
        if let Some(least) = progress.values().min() {
            self.applied.send_replace(*least);
        }
    }

    fn take(&self, number: u32, message: ToDaemon, receiver: &mut Receiver) -> io::Result<()> {
        match message {
            ToDaemon::Begun | ToDaemon::Hello { .. } | ToDaemon::Pong => {}
            ToDaemon::Closed { name } => drop(self.listeners.lock().remove(&name)),
            ToDaemon::Failed { service, instance, address } => {
                let (service, instance) = (&*service, &*instance);
                self.on_failed_connection.tell(FailedConnection { service, instance, address });
            }
            ToDaemon::Kept => self.keep(receiver.descriptor()?.into()),
            ToDaemon::Listener { name, speaks_http } => {
                let socket = TcpListener::from(receiver.descriptor()?);
                let mut tcp = self.tcp.lock();
                match speaks_http {
                    true => drop(tcp.remove(&name)),
                    false => drop(tcp.insert(name.clone())),
                }
                self.listeners.lock().insert(name, socket);
            }
            ToDaemon::Progress { routed, applied } => {
                self.routed.send_replace(Revision::new(routed));
                self.has_applied(number, Some(Revision::new(applied)));
            }
            ToDaemon::Rejected(rejected) => *self.rejected.lock() = rejected,
            ToDaemon::Served { services, spans } => {
                self.count(services);
                if !spans.is_empty() {
                    (self.on_spans)(spans);
                }
            }
        }
        Ok(())
    }
}

impl Steering {
    /// Connects to the data plane at this socket, and hears what it was begun with. `number` tells it from
    /// others. One that hangs is ended.
    ///
    /// # Errors
    /// When there is none.
    pub async fn connect(socket: &Path, number: u32) -> io::Result<Self> {
        let (sender, mut receiver) = connect(socket).await?;
        let pulse = Pulse::new(sender.peer());
        let hello = tokio::select! {
            biased;
            hello = receiver.receive() => hello?,
            () = pulse.stands_still(STILL_AT_FIRST) => {
                pulse.end().await;
                return Err(io::ErrorKind::TimedOut.into());
            }
        };
        match hello {
            Some(ToDaemon::Hello { setup, is_retired, can_observe }) => {
                if can_observe {
                    sender.send(&ToPlane::Observe, None).await?;
                }
                Ok(Self { number, sender, receiver, setup, is_retired })
            }
            _ => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    /// What it was begun with; `None` for one that does not serve yet.
    #[must_use]
    pub fn setup(&self) -> Option<&Setup> {
        self.setup.as_ref()
    }

    /// Whether it has the listeners: it was begun, and none serves in its place.
    #[must_use]
    pub fn serves(&self) -> bool {
        self.setup.is_some() && !self.is_retired
    }

    /// Has it serve, with the listeners that `view` has, and waits until it does. One that hangs is ended. It has to
    /// be of this build.
    ///
    /// # Errors
    /// When it ends before.
    pub async fn begin(&mut self, setup: Setup, view: &View) -> io::Result<()> {
        let pulse = Pulse::new(self.sender.peer());
        let listeners = view.listeners()?;
        let given = async {
            for (name, socket) in listeners {
                self.sender.send(&ToPlane::Listener { name }, Some(socket.as_fd())).await?;
            }
            // Before it serves: a daemon that ends meanwhile has left it somewhere.
            self.keep(view).await?;
            self.sender.send(&ToPlane::Begin(setup.clone()), None).await
        };
        tokio::select! {
            biased;
            given = given => given?,
            () = pulse.stands_still(STILL_MAX) => return Err(end(&pulse).await),
        }
        self.setup = Some(setup);
        tokio::select! {
            biased;
            begun = learn(self.number, &mut self.receiver, view) => begun,
            () = pulse.stands_still(STILL_MAX) => Err(end(&pulse).await),
            asked = ask_on(&self.sender) => asked,
        }
    }

    /// Gives it a copy of the daemon's own listener. It has to be of this build.
    ///
    /// # Errors
    /// When it has ended.
    pub async fn keep(&self, view: &View) -> io::Result<()> {
        match view.kept()? {
            Some(socket) => self.sender.send(&ToPlane::Keep, Some(socket.as_fd())).await,
            None => Ok(()),
        }
    }

    /// Learns which listeners it has. Of others, which nobody wants any more, no copies are kept: connections
    /// would wait there for ever.
    ///
    /// # Errors
    /// When it ends before.
    pub async fn take_up(&mut self, view: &View) -> io::Result<()> {
        learn(self.number, &mut self.receiver, view).await
    }

    /// Keeps `view` as it says until it ends, which is an error. One that hangs is ended, too. It has to be of this
    /// build.
    ///
    /// # Errors
    /// When it has ended.
    pub fn follow<'a>(&'a mut self, view: &'a View) -> BoxFuture<'a, io::Result<Infallible>> {
        Box::pin(async move {
            let pulse = Pulse::new(self.sender.peer());
            loop {
                tokio::select! {
                    biased;
                    heard = self.hear(view) => heard?,
                    () = sleep(ASK) => {
                        self.sender.send(&ToPlane::Ping, None).await?;
                        tokio::select! {
                            biased;
                            heard = self.hear(view) => heard?,
                            () = pulse.stands_still(STILL_MAX) => drop(end(&pulse).await),
                        }
                    }
                }
            }
        })
    }

    /// Keeps `view` as it says until it ends.
    pub fn outlast<'a>(&'a mut self, view: &'a View) -> BoxFuture<'a, ()> {
        Box::pin(async move { while self.hear(view).await.is_ok() {} })
    }

    /// Takes in what it says next. Cancel safety: nothing is lost.
    async fn hear(&mut self, view: &View) -> io::Result<()> {
        match self.receiver.receive().await {
            Ok(Some(message)) => view.take(self.number, message, &mut self.receiver),
            ended => {
                view.serves.send_replace(false);
                view.has_applied(self.number, None);
                Err(ended.err().unwrap_or_else(|| io::ErrorKind::UnexpectedEof.into()))
            }
        }
    }

    /// Tells it that another one serves now, and waits until it has ended, which it does with its last
    /// connection.
    pub fn retire(mut self, view: &View) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.sender.send(&ToPlane::Retire, None).await.is_ok() {
                while let Ok(Some(message)) = self.receiver.receive().await {
                    match message {
                        ToDaemon::Progress { applied, .. } => {
                            view.has_applied(self.number, Some(Revision::new(applied)));
                        }
                        // The listeners are another's.
                        ToDaemon::Kept | ToDaemon::Listener { .. } => {
                            drop(self.receiver.descriptor());
                        }
                        served @ ToDaemon::Served { .. } => {
                            let _ = view.take(self.number, served, &mut self.receiver);
                        }
                        _ => {}
                    }
                }
            }
            view.has_applied(self.number, None);
        })
    }
}

/// Takes in what a data plane says until it has begun.
async fn learn(number: u32, receiver: &mut Receiver, view: &View) -> io::Result<()> {
    let mut listeners = BTreeSet::new();
    loop {
        match receiver.receive().await? {
            Some(ToDaemon::Begun) => break,
            Some(message) => {
                if let ToDaemon::Listener { name, .. } = &message {
                    listeners.insert(name.clone());
                }
                view.take(number, message, receiver)?;
            }
            None => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
    view.listeners.lock().retain(|name, _| listeners.contains(name));
    view.serves.send_replace(true);
    Ok(())
}

/// Asks a data plane again and again whether it is there. One that waits for the store would do nothing otherwise,
/// as one that hangs.
async fn ask_on(sender: &Sender) -> io::Result<()> {
    loop {
        sleep(ASK).await;
        sender.send(&ToPlane::Ping, None).await?;
    }
}

/// Ends a data plane that hangs.
async fn end(pulse: &Pulse) -> io::Error {
    tracing::warn!("the data plane does not answer, and does nothing; it is ended");
    pulse.end().await;
    io::ErrorKind::TimedOut.into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::net::UnixStream;

    use super::*;
    use crate::plane::line::split;

    #[tokio::test]
    async fn a_listener_that_the_next_data_plane_does_not_want_is_closed() {
        let view = View::new(OnFailedConnection::new(|_| {}));
        let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
        view.listeners.lock().insert("shop/service/gone/http".to_owned(), socket);
        let (ours, theirs) = UnixStream::pair().expect("two ends");
        let (plane, _theirs) = split(theirs);
        plane.send(&ToDaemon::Begun, None).await.expect("it is heard");
        let (sender, receiver) = split(ours);
        let mut steering = Steering { number: 1, sender, receiver, setup: None, is_retired: false };
        steering.take_up(&view).await.expect("it has begun");
        assert!(view.listeners().expect("descriptors").is_empty());
    }

    #[tokio::test]
    async fn what_was_served_is_asked_for_where_it_is_known_and_added_up() {
        for can_observe in [false, true] {
            let dir = tempfile::tempdir().expect("a directory");
            let socket = dir.path().join("control.sock");
            let listener = tokio::net::UnixListener::bind(&socket).expect("a name");
            let plane = async {
                let (sender, mut receiver) = split(listener.accept().await.expect("a daemon").0);
                let hello = match can_observe {
                    true => json!({"hello": {"setup": null, "can_observe": true}}),
                    // As releases before say it.
                    false => json!({"hello": {"setup": null, "is_retired": false}}),
                };
                sender.send(&hello, None).await.expect("it is heard");
                for status in [200, 503] {
                    let answers = BTreeMap::from([(status, 1)]);
                    let served =
                        Served { service: "shop/web".into(), answers, ..Served::default() };
                    let served = ToDaemon::Served { services: vec![served], spans: vec![] };
                    sender.send(&served, None).await.expect("it is heard");
                }
                let asked = receiver.receive().await.expect("the daemon has left");
                assert_eq!(asked, can_observe.then_some(ToPlane::Observe));
            };
            let view = View::new(OnFailedConnection::new(|_| {}));
            let daemon = async {
                let mut steering = Steering::connect(&socket, 1).await.expect("it is there");
                for _ in 0..2 {
                    steering.hear(&view).await.expect("it says so");
                }
            };
            tokio::join!(plane, daemon);
            let [served] = &*view.traffic().services else { panic!("one service") };
            assert_eq!(served.answers, BTreeMap::from([(200, 1), (503, 1)]));
        }
    }

    /// Says hello as one that has yet to begin, and is stopped.
    const STOPPED: &str = r#"
import os, signal, socket, sys
listener = socket.socket(socket.AF_UNIX)
listener.bind(sys.argv[1])
listener.listen()
daemon, _ = listener.accept()
daemon.sendall(b'{"hello":{"setup":null}}\n')
os.kill(os.getpid(), signal.SIGSTOP)
"#;

    #[tokio::test]
    async fn a_data_plane_that_is_stopped_while_it_begins_is_ended() {
        let dir = tempfile::tempdir().expect("a directory");
        let socket = dir.path().join("control.sock");
        let mut plane = tokio::process::Command::new("python3");
        let plane = plane.args(["-c", STOPPED]).arg(&socket).kill_on_drop(true).spawn();
        let mut plane = plane.expect("python3 is there");
        let mut steering = loop {
            match Steering::connect(&socket, 1).await {
                Ok(steering) => break steering,
                Err(_) => tokio::task::yield_now().await,
            }
        };
        tokio::time::pause();
        let setup = Setup {
            program: String::new(),
            node: String::new(),
            store: socket,
            cluster: String::new(),
            trusted_proxies: String::new(),
        };
        let view = View::new(OnFailedConnection::new(|_| {}));
        let error = steering.begin(setup, &view).await.expect_err("it hangs");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(!plane.wait().await.expect("it has ended").success());
    }

    #[tokio::test]
    async fn withdrawals_wait_for_a_data_plane_that_is_about_to_retire() {
        let view = Arc::new(View::new(OnFailedConnection::new(|_| {})));
        let retired = view.retire("/nowhere/control.sock".into(), 1);
        view.has_applied(2, Some(Revision::new(9)));
        assert_eq!(*view.applied().borrow(), Revision::ZERO);
        // There is none.
        retired.await;
        assert_eq!(*view.applied().borrow(), Revision::new(9));
    }
}
