//! Runs a Synod app, so that the benchmark publishes through the same API as a service.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::BenchServer;
use crate::daemon::PrivateDaemon;

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// A daemon that runs the benchmark's app. Dropping it stops both.
pub(super) struct BenchApp {
    daemon: PrivateDaemon,
}

impl BenchApp {
    /// Starts the app `bench`, whose only service writes its environment to a file.
    pub(super) fn start(synod: &Path, dir: &Path, args: &[&str]) -> anyhow::Result<Self> {
        let daemon = PrivateDaemon::new(synod, dir)?;
        let manifest = "app = \"bench\"\n[service.holder]\n\
                        run = ['sh', '-c', 'env > part; mv part environment; exec sleep 100000']\n";
        daemon.up("bench", manifest, args)?;
        Ok(Self { daemon })
    }

    /// Measures the latency from publisher to subscriber at 1,000 events per second.
    pub(super) fn measure_delivery(&self, load_client: &Path) -> anyhow::Result<String> {
        let file = self.daemon.dir().join("delivered");
        let manifest = format!(
            "app = \"deliver\"\n[service.listener]\nrun = ['{}', 'deliver', '1000', '20000', '{}']\n\
             ports = {{ http = \"auto\" }}\n[subscription.bench]\non = [\"order.placed\"]\n\
             to = \"listener:/\"\n",
            load_client.display(),
            file.display()
        );
        self.daemon.up("deliver", &manifest, &[])?;
        let started = Instant::now();
        while !file.exists() {
            ensure!(started.elapsed() < DELIVERY_TIMEOUT, "timed out waiting for deliveries");
            thread::sleep(Duration::from_millis(50));
        }
        self.daemon.run(&["down", "deliver"])?;
        Ok(fs::read_to_string(file)?)
    }

    /// Converts the app into a load target, using its service's API address and token.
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

    /// Returns the pids of all processes whose arguments or environment contain the daemon's
    /// directory.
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
