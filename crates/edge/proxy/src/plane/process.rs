//! The side that serves.

use std::collections::BTreeMap;
use std::fs;
use std::future::pending;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use synod_base::Backoff;
use synod_remote::RemoteStore;
use synod_store::{BoxFuture, Error as StoreError, Revision};
use synod_sys::socket::ShortPath;
use synod_task::Tasks;
use thiserror::Error as ThisError;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep, timeout};

use super::line::{Receiver, Sender, split};
use super::message::{Setup, ToDaemon, ToPlane};
use crate::{
    FailedConnection, Gateway, GatewayOptions, Inherited, OnFailedConnection, Rejected, StartError,
};

/// How often to look whether a daemon that has gone is dead: the system may take long to free what it had.
const DEAD_LOOK: Duration = Duration::from_millis(20);
const DEAD_LOOK_MAX: Duration = Duration::from_secs(1);
/// How long one that was started is waited for before the next one is.
const REVIVE: Backoff = Backoff::from_millis(5_000, 60_000);
/// How often to look for the store of the next daemon. What changes is routed only from then on.
const STORE_LOOK: Duration = Duration::from_millis(500);
/// How often to look whether the data directory is still there.
const LOOK: Duration = Duration::from_secs(10);
/// How long one that has never served waits while there is a daemon, which may have another one.
const UNUSED_MAX: Duration = Duration::from_secs(30);
/// How often a daemon is told what was served, and how much of it by one message: what is longer is slow to read.
const OBSERVED: Duration = Duration::from_secs(1);
const SERVICES_PER_MESSAGE: usize = 100;
const SPANS_PER_MESSAGE: usize = 20;
/// How many failed connections wait to be told; of more it is enough to hear later.
const FAILED_MAX: usize = 64;

/// Why a data plane ended that was not asked to.
#[derive(Debug, ThisError)]
pub enum PlaneError {
    /// Its socket can't be used.
    #[error("the daemon can't be heard")]
    Line(#[from] io::Error),
    /// It can't serve.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The store is not there.
    #[error("the store can't be reached")]
    Store(#[from] StoreError),
}

/// What is known of a daemon that is not connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    /// It died, and another one is to follow.
    Died,
    /// It ended as it should, or somebody else starts the next one.
    Ended,
    /// There is one: it begins or ends, or the system has yet to free what it had.
    Held,
}

/// Starts daemons in the place of those that died.
pub trait Reviver: Sync {
    /// Why there is no daemon now.
    fn absence(&self) -> Absence;

    /// Starts the next daemon.
    fn revive(&self);

    /// Whether anything runs that is reached through the data plane.
    fn is_needed(&self) -> bool;
}

/// A data plane that waits for its daemon, or serves.
pub struct Plane {
    socket: PathBuf,
    /// The device and inode of `socket` as this one made it.
    made: (u64, u64),
    listener: UnixListener,
    tasks: Tasks,
    serving: Option<Serving>,
    /// Whether another one serves now. Later daemons are still told how far this one is.
    is_retired: bool,
    /// The daemon's own listener, for the next one.
    kept: Mutex<Option<TcpListener>>,
    failed: (mpsc::Sender<ToDaemon>, mpsc::Receiver<ToDaemon>),
}

struct Serving {
    setup: Setup,
    gateway: Gateway,
}

impl Plane {
    /// Waits for a daemon at `socket`, in a directory that is private. Works below `tasks`.
    ///
    /// # Errors
    /// When the socket can't be made.
    pub fn new(socket: &Path, tasks: Tasks) -> io::Result<Self> {
        match fs::remove_file(socket) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = UnixListener::bind(ShortPath::new(socket)?.path())?;
        let failed = mpsc::channel(FAILED_MAX);
        Ok(Self {
            socket: socket.to_owned(),
            made: identity(&fs::metadata(socket)?),
            listener,
            tasks,
            serving: None,
            is_retired: false,
            kept: Mutex::default(),
            failed,
        })
    }

    /// Serves one daemon after the other, until another data plane has taken over and the last connection
    /// has ended, or there is neither a daemon nor anything that it is needed for. When a daemon dies it has the
    /// next one started.
    ///
    /// # Errors
    /// When it can't serve.
    pub fn run<'a>(
        &'a mut self,
        reviver: &'a dyn Reviver,
    ) -> BoxFuture<'a, Result<(), PlaneError>> {
        Box::pin(async move {
            loop {
                let daemon = tokio::select! {
                    biased;
                    () = retired(self.serving.as_ref().filter(|_| self.is_retired)) => None,
                    daemon = self.next_daemon(reviver) => daemon,
                };
                let Some(daemon) = daemon else { return Ok(()) };
                let (sender, mut receiver) = split(daemon);
                if self.serve(&sender, &mut receiver).await? {
                    return Ok(());
                }
            }
        })
    }

    /// Lets requests be answered until `deadline` is over.
    pub async fn shutdown(&self, deadline: Duration) {
        if let Some(serving) = &self.serving {
            serving.gateway.shutdown(deadline).await;
        }
    }

    /// The next daemon; `None` when none is to be expected.
    async fn next_daemon(&self, reviver: &dyn Reviver) -> Option<UnixStream> {
        let since = Instant::now();
        let (mut pause, mut pause_max) = (DEAD_LOOK, DEAD_LOOK_MAX);
        loop {
            match timeout(pause, self.listener.accept()).await {
                Ok(Ok((stream, _))) => return Some(stream),
                Ok(Err(error)) => {
                    tracing::warn!(%error, "the daemon can't be heard");
                    sleep(pause).await;
                }
                Err(_) => {}
            }
            if !self.is_in_place() {
                return None;
            }
            let is_first = pause_max == DEAD_LOOK_MAX;
            pause = match reviver.absence() {
                _ if self.is_retired => LOOK,
                Absence::Held if self.serving.is_some() || since.elapsed() < UNUSED_MAX => {
                    Backoff::new(DEAD_LOOK, pause_max).after(pause)
                }
                Absence::Died if is_first || reviver.is_needed() => {
                    reviver.revive();
                    pause_max = REVIVE.max;
                    REVIVE.after(pause)
                }
                Absence::Ended if self.serving.is_some() && reviver.is_needed() => {
                    if pause == LOOK {
                        // Whoever connects hears at once that no daemon is about to come.
                        self.kept.lock().take();
                    }
                    LOOK
                }
                Absence::Died | Absence::Ended | Absence::Held => return None,
            };
        }
    }

    /// Where the socket is gone, so is the data directory. Where it is another's, two were started at once when a
    /// daemon died, and one that does not serve yet is not missed.
    fn is_in_place(&self) -> bool {
        fs::metadata(&self.socket)
            .is_ok_and(|found| self.serving.is_some() || identity(&found) == self.made)
    }

    /// Does what the daemon says, and tells it what there is to tell. Returns once that is gone: whether this data
    /// plane is replaced, and no connection is left.
    async fn serve(
        &mut self,
        sender: &Sender,
        receiver: &mut Receiver,
    ) -> Result<bool, PlaneError> {
        let setup = self.serving.as_ref().map(|serving| serving.setup.clone());
        let hello = ToDaemon::Hello { setup, is_retired: self.is_retired, can_observe: true };
        let kept = self.kept.lock().as_ref().map(TcpListener::try_clone).transpose()?;
        let mut is_well = sender.send(&hello, None).await.is_ok();
        if let Some(kept) = kept {
            is_well = is_well && sender.send(&ToDaemon::Kept, Some(kept.as_fd())).await.is_ok();
        }
        let mut inherited = Inherited::new();
        let mut report = self.serving.as_ref().map(|serving| Report::new(&serving.gateway));
        let mut observed = None;
        loop {
            if let (Some(report), Some(serving)) = (&mut report, &self.serving)
                && report.send(sender, &serving.gateway).await.is_err()
            {
                is_well = false;
            }
            if !is_well {
                return Ok(false);
            }
            let order = tokio::select! {
                biased;
                () = retired(self.serving.as_ref().filter(|_| self.is_retired)) => {
                    if let (true, Some(serving)) = (observed.is_some(), &self.serving) {
                        // Whoever is gone meanwhile misses little.
                        let _ = tell_traffic(sender, &serving.gateway).await;
                    }
                    return Ok(true);
                }
                order = receiver.receive() => order,
                () = tick(&mut observed) => {
                    if let Some(serving) = &self.serving {
                        is_well = tell_traffic(sender, &serving.gateway).await.is_ok();
                    }
                    continue;
                }
                () = changed(&mut report) => continue,
                Some(failed) = self.failed.1.recv() => {
                    is_well = sender.send(&failed, None).await.is_ok();
                    continue;
                }
            };
            match order {
                Ok(Some(ToPlane::Keep)) => {
                    *self.kept.lock() = Some(receiver.descriptor()?.into());
                }
                Ok(Some(ToPlane::Listener { name })) => {
                    inherited.insert(name, TcpListener::from(receiver.descriptor()?));
                }
                Ok(Some(ToPlane::Begin(setup))) => {
                    let begin = self.begin(setup, std::mem::take(&mut inherited));
                    let serving = tokio::select! {
                        serving = begin => serving?,
                        () = until_given_up(sender, receiver) => return Ok(false),
                    };
                    report = Some(Report::new(&serving.gateway));
                    self.serving = Some(serving);
                }
                Ok(Some(ToPlane::Observe)) => {
                    let mut ticks = interval(OBSERVED);
                    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
                    observed = Some(ticks);
                }
                Ok(Some(ToPlane::Ping)) => {
                    is_well = sender.send(&ToDaemon::Pong, None).await.is_ok();
                }
                Ok(Some(ToPlane::Retire)) if self.serving.is_none() => return Ok(true),
                Ok(Some(ToPlane::Retire)) => {
                    self.is_retired = true;
                    // This is the other one's affair.
                    self.kept.lock().take();
                }
                Ok(None) => return Ok(false),
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn begin(&self, setup: Setup, inherited: Inherited) -> Result<Serving, PlaneError> {
        let at = format!("unix:{}", setup.store.display());
        let mut store = synod_remote::RemoteOptions::new([at]);
        store.tasks = self.tasks.child();
        store.backoff_max = STORE_LOOK;
        let store = Arc::new(RemoteStore::connect(store).await?);
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let mut options = GatewayOptions::new(&*setup.node, any);
        options.proxy.trusted_proxies = setup.trusted_proxies.parse().unwrap_or_default();
        let failed = self.failed.0.clone();
        let tell = move |one: FailedConnection<'_>| {
            // Who fails goes on failing, and is told of again.
            let _ = failed.try_send(ToDaemon::Failed {
                service: one.service.to_owned(),
                instance: one.instance.to_owned(),
                address: one.address,
            });
        };
        options.proxy.on_failed_connection = Some(OnFailedConnection::new(tell));
        let gateway = Gateway::succeed(store, options, inherited, self.tasks.child()).await?;
        Ok(Serving { setup, gateway })
    }
}

/// What tells a file from others for as long as it is open.
fn identity(file: &fs::Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

/// Says that it is there for as long as the daemon waits for it to begin.
async fn until_given_up(sender: &Sender, receiver: &mut Receiver) {
    while let Ok(Some(ToPlane::Ping)) = receiver.receive().await {
        if sender.send(&ToDaemon::Pong, None).await.is_err() {
            return;
        }
    }
}

/// Completes when one that accepts no more has no connection left.
async fn retired(serving: Option<&Serving>) {
    match serving {
        Some(serving) => serving.gateway.retire().await,
        None => pending().await,
    }
}

/// Completes when it is time again; never when nobody wants to know.
async fn tick(observed: &mut Option<Interval>) {
    let Some(ticks) = observed else { return pending().await };
    ticks.tick().await;
}

/// Tells what was served since the last time, if anything was.
async fn tell_traffic(sender: &Sender, gateway: &Gateway) -> io::Result<()> {
    let (services, spans) = gateway.take_traffic();
    for some in services.chunks(SERVICES_PER_MESSAGE) {
        let served = ToDaemon::Served { services: some.to_vec(), spans: Vec::new() };
        sender.send(&served, None).await?;
    }
    for some in spans.chunks(SPANS_PER_MESSAGE) {
        let served = ToDaemon::Served { services: Vec::new(), spans: some.to_vec() };
        sender.send(&served, None).await?;
    }
    Ok(())
}

/// What a daemon was told of the gateway, which is the same as long as nothing changes.
struct Report {
    routed: watch::Receiver<Revision>,
    applied: watch::Receiver<Revision>,
    rejected: watch::Receiver<Vec<Rejected>>,
    listeners: watch::Receiver<BTreeMap<String, SocketAddr>>,
    told: BTreeMap<String, SocketAddr>,
    has_begun: bool,
}

impl Report {
    fn new(gateway: &Gateway) -> Self {
        let mut report = Self {
            routed: gateway.routed(),
            applied: gateway.applied(),
            rejected: gateway.rejected(),
            listeners: gateway.listeners(),
            told: BTreeMap::new(),
            has_begun: false,
        };
        report.routed.mark_changed();
        report.rejected.mark_changed();
        report.listeners.mark_changed();
        report
    }

    /// Sends what is new.
    async fn send(&mut self, sender: &Sender, gateway: &Gateway) -> io::Result<()> {
        if has_changed(&self.listeners) {
            let listeners = self.listeners.borrow_and_update().clone();
            for name in self.told.keys().filter(|name| !listeners.contains_key(*name)) {
                sender.send(&ToDaemon::Closed { name: name.clone() }, None).await?;
            }
            for name in listeners.keys().filter(|name| self.told.get(*name) != listeners.get(*name))
            {
                // One copy at a time, since there may be few descriptors left.
                let Some(socket) = gateway.socket(name)? else { continue };
                let speaks_http = gateway.speaks_http(name);
                let listener = ToDaemon::Listener { name: name.clone(), speaks_http };
                sender.send(&listener, Some(socket.as_fd())).await?;
            }
            self.told = listeners;
        }
        if has_changed(&self.routed) || has_changed(&self.applied) {
            let routed = self.routed.borrow_and_update().get();
            let applied = self.applied.borrow_and_update().get();
            sender.send(&ToDaemon::Progress { routed, applied }, None).await?;
        }
        if !std::mem::replace(&mut self.has_begun, true) {
            sender.send(&ToDaemon::Begun, None).await?;
        }
        if has_changed(&self.rejected) {
            let rejected = self.rejected.borrow_and_update().clone();
            sender.send(&ToDaemon::Rejected(rejected), None).await?;
        }
        Ok(())
    }
}

fn has_changed<T>(receiver: &watch::Receiver<T>) -> bool {
    receiver.has_changed().unwrap_or(false)
}

/// Completes when there is something to tell.
async fn changed(report: &mut Option<Report>) {
    let Some(report) = report else { return pending().await };
    // What has changed has yet to be sent.
    let is_alive = tokio::select! {
        changed = report.routed.changed() => changed.map(|()| report.routed.mark_changed()),
        changed = report.applied.changed() => changed.map(|()| report.applied.mark_changed()),
        changed = report.rejected.changed() => changed.map(|()| report.rejected.mark_changed()),
        changed = report.listeners.changed() => changed.map(|()| report.listeners.mark_changed()),
    };
    if is_alive.is_err() {
        // The gateway has ended; the process is about to.
        pending::<()>().await;
    }
}
