//! Kills what the intermediary asks for.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::Result;
use synod_client::AdminClient;
use synod_daemon::data_plane;
use synod_datadir::{DataDir, LocalCluster, StoreChoice};
use synod_spec::App;
use synod_sys::lock::{LockFile, LockHolder};
use synod_sys::process::Process;
use synod_sys::signal::Signal;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::{KillRequest, KillTarget};

/// How long a process may be missing that is to be killed, such as a daemon that was killed just before.
const VICTIM_TIMEOUT: Duration = Duration::from_secs(10);
/// From one look for it to the next.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The processes of one rehearsal, and which of its instances were killed.
pub struct ProcessKiller<'a> {
    app: &'a App,
    client: &'a AdminClient,
    data_dir: &'a DataDir,
    killed: RefCell<BTreeSet<String>>,
    /// How many members were to be killed.
    member_kills: Cell<usize>,
    is_disabled: Cell<bool>,
}

impl<'a> ProcessKiller<'a> {
    pub fn new(app: &'a App, client: &'a AdminClient, data_dir: &'a DataDir) -> Self {
        let (killed, member_kills, is_disabled) = Default::default();
        Self { app, client, data_dir, killed, member_kills, is_disabled }
    }

    /// Kills nobody any more, also for calls that wait for it: the app is about to be judged.
    pub fn disable(&self) {
        self.is_disabled.set(true);
    }

    /// The instances that were killed, by id.
    pub fn killed(&self) -> BTreeSet<String> {
        self.killed.borrow().clone()
    }

    /// Kills whom it is asked to, for ever.
    pub async fn serve(&self, mut kills: mpsc::Receiver<KillRequest>) -> Infallible {
        while let Some(KillRequest { victim, done }) = kills.recv().await {
            let deadline = Instant::now() + VICTIM_TIMEOUT;
            while !self.is_disabled.get()
                && !self.kill(&victim).await.unwrap_or(false)
                && Instant::now() < deadline
            {
                sleep(POLL_INTERVAL).await;
            }
            // The call may have been given up.
            let _ = done.send(());
        }
        std::future::pending().await
    }

    /// Whether there was somebody to kill.
    async fn kill(&self, victim: &KillTarget) -> Result<bool> {
        let process = match victim {
            KillTarget::Daemon => match LockFile::holder(&self.data_dir.lock())? {
                Some(LockHolder::Process(pid)) => Process::find(pid),
                _ => None,
            },
            KillTarget::DataPlane => data_plane::processes(self.data_dir)?.pop(),
            KillTarget::Member => {
                let StoreChoice::Members(size) = StoreChoice::load(self.data_dir)? else {
                    return Ok(false);
                };
                // Another one each time.
                self.member_kills.set(self.member_kills.get() + 1);
                let members = LocalCluster::new(self.data_dir, size)?.processes()?;
                members.get(self.member_kills.get() % usize::from(size)).copied()
            }
            KillTarget::Instance(name) => {
                // A route's calls may reach any of its services; the first one stands for all.
                let route =
                    self.app.routes.get(name).filter(|_| !self.app.services.contains_key(name));
                let service =
                    route.and_then(|route| route.to.first()).map_or(name, |to| &to.service);
                return self.kill_instance(service).await;
            }
        };
        Ok(process.map(|process| process.signal(Signal::KILL)).transpose()?.unwrap_or(false))
    }

    async fn kill_instance(&self, service: &str) -> Result<bool> {
        let app = self.client.app(&self.app.name).show().await?;
        let services = app.services.iter().filter(|known| known.name == service);
        let mut running = services.flat_map(|known| &known.instances).filter_map(|report| {
            let pid = report
                .status
                .as_ref()
                .filter(|status| status.ready)
                .and_then(|status| status.pid)?;
            Some((&report.instance.id, Process::find(pid)?))
        });
        let Some((id, process)) = running.next() else { return Ok(false) };
        // Before its end can be seen.
        self.killed.borrow_mut().insert(id.clone());
        Ok(process.signal(Signal::KILL)?)
    }
}
