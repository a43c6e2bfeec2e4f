//! Synod as the programs of an app meet it.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::BenchServer;
use crate::daemon::PrivateDaemon;

/// What delivering may take.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// A daemon with an app. It ends with this value.
pub(super) struct BenchApp {
    daemon: PrivateDaemon,
}

impl BenchApp {
    /// Starts the app `bench`, whose one service leaves its environment in a file.
    pub(super) fn start(synod: &Path, dir: &Path, args: &[&str]) -> anyhow::Result<Self> {
        let daemon = PrivateDaemon::new(synod, dir)?;
        let manifest = "app = \"bench\"\n[service.holder]\n\
                        run = ['sh', '-c', 'env > part; mv part environment; exec sleep 100000']\n";
        daemon.up("bench", manifest, args)?;
        Ok(Self { daemon })
    }

    /// How long events take to a subscriber when 1,000 a second are published.
    pub(super) fn measure_delivery(&self, load: &Path) -> anyhow::Result<String> {
        let file = self.daemon.dir().join("delivered");
        let manifest = format!(
            "app = \"deliver\"\n[service.listener]\nrun = ['{}', 'deliver', '1000', '20000', '{}']\n\
             ports = {{ http = \"auto\" }}\n[subscription.bench]\non = [\"order.placed\"]\n\
             to = \"listener:/\"\n",
            load.display(),
            file.display()
        );
        self.daemon.up("deliver", &manifest, &[])?;
        let started = Instant::now();
        while !file.exists() {
            ensure!(started.elapsed() < DELIVERY_TIMEOUT, "not everything was delivered");
            thread::sleep(Duration::from_millis(50));
        }
        self.daemon.run(&["down", "deliver"])?;
        Ok(fs::read_to_string(file)?)
    }

    /// Where the service may publish, with its token.
    pub(super) fn into_server(self, name: &'static str) -> anyhow::Result<BenchServer> {
        let environment = fs::read_to_string(self.daemon.dir().join("bench/environment"))?;
        let value = |name: &str| {
            let mut lines = environment.lines();
            let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
            value.map(str::to_owned).with_context(|| format!("a service has no ${name}"))
        };
        let url = value("SYNOD_URL")?;
        let address = url.trim_start_matches("http://").trim_end_matches('/').to_owned();
        let (secret, pids) = (value("SYNOD_TOKEN")?, self.pids()?);
        let protocol = "synod";
        Ok(BenchServer {
            name,
            protocol,
            address,
            secret,
            pids,
            can_replay: true,
            _guard: Box::new(self),
        })
    }

    /// All processes that were told of the data directory.
    fn pids(&self) -> anyhow::Result<String> {
        let dir = self.daemon.dir().to_string_lossy().into_owned();
        let mut pids = Vec::new();
        for entry in fs::read_dir("/proc")? {
            let entry = entry?;
            let mentions_dir = |file| {
                let bytes = fs::read(entry.path().join(file)).unwrap_or_default();
                String::from_utf8_lossy(&bytes).contains(&dir)
            };
            if mentions_dir("environ") || mentions_dir("cmdline") {
                pids.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        Ok(pids.join(","))
    }
}
