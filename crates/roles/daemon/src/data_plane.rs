//! The daemon's data plane: a process that holds the listeners and moves requests.
//!
//! It runs on when the daemon dies or ends while instances run, and the next daemon takes it up. One that was
//! begun otherwise than this daemon wants, as after an upgrade, is replaced: the new one takes the
//! listeners, and the old one ends with its last connection. So each has a directory of its own, whose
//! name is a number.

use std::future::pending;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, Result};
use synod_agent::{SystemProcess, offline};
use synod_base::Backoff;
use synod_datadir::DataDir;
use synod_proxy::{
    ControlConnection, DataPlaneSetup, DataPlaneView, ProxyBindError, TrustedProxies,
};
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer};
use synod_store::{Consistency, KeyRange, RangeRequest, Revision, SYNOD, Store};
use synod_sys::process::Process;
use synod_task::{TaskKind, Tasks};
use tokio::time::{Instant, sleep, timeout};

use crate::gateway_port::Choice;
use crate::kept::Kept;
use crate::options::DaemonOptions;
use crate::programs;

const KEEPER: TaskKind = TaskKind::transient("data-plane-keeper");
const STEERING: TaskKind = TaskKind::long_running("data-plane").graceful();
const RETIRED: TaskKind = TaskKind::transient("data-plane-retired");

/// Those that retire have a connection each.
const CLIENTS_MAX: usize = 64;
/// How long one that runs may take to say what it has. Without it the gateway would lose its port.
const TAKE_UP_MAX: Duration = Duration::from_secs(10);
/// How often one that starts is looked for: first often, since everybody waits for it.
const POLL: Backoff = Backoff::from_millis(1, 50);
/// How long connections wait for one that starts, and for one that comes again after a failure, before they
/// are told.
const START_MAX: Duration = Duration::from_secs(30);
const AGAIN_MAX: Duration = Duration::from_secs(5);
/// One that served for so long did not fail at its start. After a few that did, callers do not wait.
const SERVED_WELL: Duration = Duration::from_secs(10);
const FAILURES_MAX: u32 = 3;
/// How long those who were accepted in its place may take to ask, once it has come.
const STAND_IN_MAX: Duration = Duration::from_secs(2);
/// How long one that begins may keep a daemon that ends.
const BEGIN_MAX: Duration = Duration::from_secs(5);
/// How long the port that the gateway has left may be in use afterwards.
const PORT_LEFT_MAX: Duration = Duration::from_secs(5);
/// How long those who look after it may take to let go of it.
const LET_GO_MAX: Duration = Duration::from_secs(1);

/// What the daemon has of its data plane.
pub struct DataPlane {
    view: Arc<DataPlaneView>,
    port: u16,
    home: Home,
    tasks: Tasks,
}

/// Where data planes have their directories.
#[derive(Clone, Debug)]
struct Home {
    data_dir: PathBuf,
    directory: PathBuf,
}

impl DataPlane {
    /// Takes up the data plane that runs, or starts one. Connections wait until it serves.
    pub async fn start(
        data_dir: &DataDir,
        args: &DaemonOptions,
        kept: &Kept,
        trusted_proxies: &TrustedProxies,
        view: DataPlaneView,
        metrics: &ConnectionMetrics,
        tasks: &Tasks,
    ) -> Result<Self> {
        let home = Home::new(data_dir)?;
        let tasks = tasks.child();
        let view = Arc::new(view);
        let mut found = home.find(&view).await?;
        programs::bind(data_dir, &view)?;
        let before = view.gateway_address();
        let (port, is_moved) = listen(data_dir, args, &view)?;

        let store = home.directory.join("store.sock");
        self::store(&store, kept, &tasks).await?.start(metrics, &tasks);
        let setup = DataPlaneSetup {
            program: program()?,
            node: kept.node.clone(),
            store,
            cluster: kept.cluster.status().await?.cluster.to_string(),
            trusted_proxies: trusted_proxies.to_string(),
        };
        // One that has seen more than there is would wait for that: somebody has put back an older copy of the store.
        let revision = revision(&*kept.store).await?;
        let is_ahead = *view.routed().borrow() > revision;
        let is_kept = |found: &(u32, ControlConnection)| {
            !is_moved && !is_ahead && found.1.setup() == Some(&setup)
        };
        let kept = found.take_if(|found| is_kept(found));
        let next = home.numbers()?.last().map_or(1, |newest| newest + 1);
        let number = kept.as_ref().map_or(next, |(number, _)| *number);
        tasks.spawn(KEEPER, home.companion(number)?.supervise());
        for before in home.numbers()?.into_iter().filter(|before| *before != number) {
            // A daemon that died may have left others. The one that was found serves until the next one does.
            if found.as_ref().is_none_or(|(found, _)| *found != before) {
                tasks.spawn(RETIRED, view.retire(home.socket(before), before));
            }
            tasks.spawn(RETIRED, home.clone().clear(before));
        }
        let steer =
            Steer { view: view.clone(), setup, home: home.clone(), number, tasks: tasks.clone() };
        let only = |found: (u32, ControlConnection)| found.1;
        tasks.spawn(STEERING, steer.run(kept.map(only), found.map(only)));
        if let Some(left) = before.filter(|left| left.port() != port) {
            // Who moves the gateway may move it back at once.
            let _ = timeout(PORT_LEFT_MAX, free(left)).await;
        }
        Ok(Self { view, port, home, tasks })
    }

    /// The gateway's port.
    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn view(&self) -> &Arc<DataPlaneView> {
        &self.view
    }

    /// Waits for one that begins while instances run, since it needs our store for that. Without it nobody could
    /// reach them once we have ended.
    pub async fn settle(&self) {
        // What can't be known is left as it is.
        if offline::is_any_running(&self.home.data_dir).unwrap_or(true) {
            let _ = timeout(BEGIN_MAX, self.view.wait_until_serving()).await;
        }
    }

    /// Lets go of the data plane. It goes on as long as instances run, which nobody could reach
    /// otherwise.
    pub async fn leave(self) -> Result<()> {
        let _ = self.tasks.shutdown(LET_GO_MAX).await;
        if offline::is_any_running(&self.home.data_dir)? {
            return Ok(());
        }
        self.view.close();
        self.home.stop_all().await
    }
}

impl Home {
    fn new(data_dir: &DataDir) -> Result<Self> {
        let directory = data_dir.path().join("proxy");
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o700).create(&directory)?;
        Ok(Self { data_dir: data_dir.path().to_owned(), directory })
    }

    /// Those that there are, oldest first.
    fn numbers(&self) -> io::Result<Vec<u32>> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            numbers.extend(entry?.file_name().to_str().and_then(|name| name.parse::<u32>().ok()));
        }
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn socket(&self, number: u32) -> PathBuf {
        self.directory.join(number.to_string()).join("control.sock")
    }

    fn companion(&self, number: u32) -> Result<SystemProcess> {
        let text = |path: &Path| {
            path.to_str().map(str::to_owned).context("the data directory's name is no text")
        };
        let mut args = vec!["--data-dir".into(), text(&self.data_dir)?];
        args.extend(["proxy".into(), "--control".into(), text(&self.socket(number))?]);
        let directory = self.directory.join(number.to_string());
        Ok(SystemProcess::new("proxy", directory, args).main_process_only())
    }

    /// The newest data plane that serves, and its number. One that was never begun ends as soon as it is left.
    async fn find(&self, view: &DataPlaneView) -> Result<Option<(u32, ControlConnection)>> {
        for number in self.numbers()?.into_iter().rev() {
            let taken_up = timeout(TAKE_UP_MAX, async {
                let mut steering = ControlConnection::connect(&self.socket(number), number).await?;
                if !steering.is_serving() {
                    return Err(io::ErrorKind::NotConnected.into());
                }
                steering.adopt(view).await?;
                io::Result::Ok(steering)
            });
            if let Ok(Ok(steering)) = taken_up.await {
                return Ok(Some((number, steering)));
            }
        }
        Ok(None)
    }

    /// Waits for the end of one that has nothing more to accept, and removes its directory.
    async fn clear(self, number: u32) {
        let cleared = async {
            let companion = self.companion(number)?;
            companion.wait().await;
            companion.stop().await?;
            fs::remove_dir_all(self.directory.join(number.to_string())).map_err(anyhow::Error::from)
        };
        if let Err(error) = cleared.await {
            tracing::warn!(number, "a data plane of before can't be removed: {error:#}");
        }
    }

    async fn stop_all(&self) -> Result<()> {
        for number in self.numbers()? {
            self.companion(number)?.stop().await?;
            fs::remove_dir_all(self.directory.join(number.to_string()))?;
        }
        Ok(())
    }
}

/// The store's newest revision of what Synod keeps for itself.
async fn revision(store: &dyn Store) -> Result<Revision> {
    let mut request = RangeRequest::new(SYNOD, KeyRange::key("apps/"));
    request.keys_only = true;
    Ok(store.range(request, Consistency::Linearizable).await?.revision)
}

/// Ends the data plane that a daemon has left, unless instances run that it serves.
pub async fn stop_left(data_dir: &DataDir) -> Result<()> {
    let home = Home::new(data_dir)?;
    if offline::is_any_running(&home.data_dir)? { Ok(()) } else { home.stop_all().await }
}

/// The processes of the data planes that there are, oldest first.
pub fn processes(data_dir: &DataDir) -> Result<Vec<Process>> {
    let home = Home::new(data_dir)?;
    let mut processes = Vec::new();
    for number in home.numbers()? {
        processes.extend(home.companion(number)?.process()?);
    }
    Ok(processes)
}

/// Steers whichever process the data plane is.
struct Steer {
    view: Arc<DataPlaneView>,
    setup: DataPlaneSetup,
    home: Home,
    number: u32,
    tasks: Tasks,
}

impl Steer {
    /// Steers `current`, or the next one as soon as it serves. Until then `before` has the connections.
    async fn run(
        self,
        mut current: Option<ControlConnection>,
        mut before: Option<ControlConnection>,
    ) {
        let (mut failures, mut give_up) = (0, Instant::now() + START_MAX);
        loop {
            let give_up_now = before.is_none().then_some(give_up);
            let next = self.next(&mut current, give_up_now);
            let next = tokio::select! {
                biased;
                () = self.tasks.cancelled() => return,
                () = ended(&mut before, &self.view) => {
                    // It may have been told a part of something.
                    current = None;
                    continue;
                }
                next = next => next,
            };
            let began = Instant::now();
            let followed = match next.and(current.take().ok_or(io::ErrorKind::NotConnected.into()))
            {
                Ok(mut steering) => {
                    if let Some(before) = before.take() {
                        let view = self.view.clone();
                        self.tasks.spawn(RETIRED, async move { before.retire(&view).await });
                    }
                    tokio::select! {
                        biased;
                        () = self.tasks.cancelled() => return,
                        followed = steering.monitor(&self.view) => followed,
                    }
                }
                Err(error) => Err(error),
            };
            let Err(error) = followed;
            tracing::warn!(%error, "the data plane is gone; connections wait for the next one");
            failures = if began.elapsed() > SERVED_WELL { 0 } else { failures + 1 };
            let patience = if failures < FAILURES_MAX { AGAIN_MAX } else { Duration::ZERO };
            give_up = Instant::now() + patience;
        }
    }

    /// Completes when `current` serves; without one it is the next that comes.
    async fn next(
        &self,
        current: &mut Option<ControlConnection>,
        give_up: Option<Instant>,
    ) -> io::Result<()> {
        let steering = match current {
            Some(current) => current,
            None => current.insert(self.connect(give_up).await),
        };
        if steering.setup() != Some(&self.setup) {
            steering.start(self.setup.clone(), &self.view).await?;
        }
        steering.send_daemon_listener(&self.view).await
    }

    /// Waits for it. From `give_up` on callers are told that it is not there.
    async fn connect(&self, give_up: Option<Instant>) -> ControlConnection {
        let mut pause = POLL.min;
        let mut stand_in = None;
        loop {
            if stand_in.is_none() && give_up.is_some_and(|at| Instant::now() >= at) {
                let reason = format!(
                    "the process that moves requests does not run, and is started again and again; {} has its \
                     messages",
                    self.home.directory.join(self.number.to_string()).join("logs").display()
                );
                stand_in = self.view.start_fallback(&reason, &self.tasks).ok();
            }
            if let Ok(steering) =
                ControlConnection::connect(&self.home.socket(self.number), self.number).await
            {
                if let Some(stand_in) = stand_in {
                    let retired = timeout(STAND_IN_MAX, stand_in.retire());
                    self.tasks.spawn(RETIRED, async { drop(retired.await) });
                }
                return steering;
            }
            sleep(pause).await;
            pause = POLL.after(pause);
        }
    }
}

/// Completes when the one before has ended, which nobody has told it to; for ever when there is none.
async fn ended(before: &mut Option<ControlConnection>, view: &DataPlaneView) {
    match before {
        Some(steering) => steering.wait_for_exit(view).await,
        None => pending().await,
    }
    *before = None;
}

/// The gateway's port, and whether it is another one than that of the data plane which runs.
fn listen(data_dir: &DataDir, args: &DaemonOptions, view: &DataPlaneView) -> Result<(u16, bool)> {
    let ours = view.gateway_address().map(|address| address.port());
    let choice = Choice::new(data_dir, args.gateway_port, ours)?;
    let is_moved = ours != Some(choice.port());
    if is_moved {
        view.set_gateway_listener(bind(&choice)?);
    }
    let port = view.gateway_address().context("the gateway does not listen")?.port();
    choice.remember(data_dir, port);
    Ok((port, is_moved))
}

/// Completes when nobody listens there.
async fn free(address: SocketAddr) {
    while TcpListener::bind(address).is_err() {
        sleep(POLL.max).await;
    }
}

fn bind(choice: &Choice) -> Result<TcpListener> {
    let (name, address) = ("gateway".to_owned(), choice.address());
    let bound = TcpListener::bind(address);
    bound
        .map_err(|source| ProxyBindError { name, address, source })
        .context("the gateway could not start")
}

/// The store for the data plane, which is its client like any other.
async fn store(path: &Path, kept: &Kept, tasks: &Tasks) -> Result<FrontServer> {
    let front =
        synod_native::NativeFront::new(kept.store.clone(), kept.cluster.clone(), tasks).await?;
    Ok(FrontServer::new(
        "data-plane",
        [FrontListener::unix(path)?],
        &ConnectionLimit::new(CLIENTS_MAX),
        front,
    ))
}

/// Which build of the program this is.
fn program() -> Result<String> {
    // The link still works after an upgrade has replaced the file.
    let file = fs::metadata("/proc/self/exe")?;
    Ok(format!("{}:{}:{}.{}", file.dev(), file.ino(), file.mtime(), file.mtime_nsec()))
}
