//! Kills processes at the fault proxy's request.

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

/// Time to wait for a victim to appear, such as a daemon that is restarting after an earlier kill.
const VICTIM_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Kills a rehearsal's processes and remembers the killed instances.
pub struct ProcessKiller<'a> {
    app: &'a App,
    client: &'a AdminClient,
    data_dir: &'a DataDir,
    killed: RefCell<BTreeSet<String>>,
    /// Number of attempts to kill a member so far.
    member_kills: Cell<usize>,
    is_disabled: Cell<bool>,
}

impl<'a> ProcessKiller<'a> {
    pub fn new(app: &'a App, client: &'a AdminClient, data_dir: &'a DataDir) -> Self {
        let (killed, member_kills, is_disabled) = Default::default();
        Self { app, client, data_dir, killed, member_kills, is_disabled }
    }

    /// Stops killing, even for pending requests, before the app is checked.
    pub fn disable(&self) {
        self.is_disabled.set(true);
    }

    /// Returns the ids of the killed instances.
    pub fn killed(&self) -> BTreeSet<String> {
        self.killed.borrow().clone()
    }

    /// Handles kill requests until cancelled.
    pub async fn serve(&self, mut kills: mpsc::Receiver<KillRequest>) -> Infallible {
        while let Some(KillRequest { victim, done }) = kills.recv().await {
            let deadline = Instant::now() + VICTIM_TIMEOUT;
            while !self.is_disabled.get()
                && !self.kill(&victim).await.unwrap_or(false)
                && Instant::now() < deadline
            {
                sleep(POLL_INTERVAL).await;
            }
            // The call may have been cancelled.
            let _ = done.send(());
        }
        std::future::pending().await
    }

    /// Returns whether a process was found and killed.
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
                // Rotate through the members.
                self.member_kills.set(self.member_kills.get() + 1);
                let members = LocalCluster::new(self.data_dir, size)?.processes()?;
                members.get(self.member_kills.get() % usize::from(size)).copied()
            }
            KillTarget::Instance(name) => {
                // A route may have several services; use the first.
                let route =
                    self.app.routes.get(name).filter(|_| !self.app.services.contains_key(name));
                let target = route.and_then(|route| Some(&route.to.first()?.service));
                let service = target
                    .or_else(|| Some(&route?.calls().into_iter().next()?.service))
                    .unwrap_or(name);
                return self.kill_instance(service).await;
            }
        };
        Ok(process.map(|process| process.signal(Signal::KILL)).transpose()?.unwrap_or(false))
    }

    async fn kill_instance(&self, service: &str) -> Result<bool> {
        let app = self.client.app(&self.app.name).show().await?;
        let services = app.services.iter().filter(|candidate| candidate.name == service);
        let mut running =
            services.flat_map(|candidate| &candidate.instances).filter_map(|report| {
                let pid = report
                    .status
                    .as_ref()
                    .filter(|status| status.ready)
                    .and_then(|status| status.pid)?;
                Some((&report.instance.id, Process::find(pid)?))
            });
        let Some((id, process)) = running.next() else { return Ok(false) };
        // Record the kill before the exit can be observed.
        self.killed.borrow_mut().insert(id.clone());
        Ok(process.signal(Signal::KILL)?)
    }
}
