//! One progress bar for all layers of a command's pulls, or of a push.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use synod_oci::{Descriptor, Digest};
use synod_operation::Reporter;

const BAR_WIDTH: usize = 20;
const MIB: f64 = (1 << 20) as f64;

pub(crate) struct PullProgress<'a> {
    reporter: &'a dyn Reporter,
    layers: RefCell<BTreeMap<Digest, LayerProgress>>,
}

#[derive(Default)]
pub(crate) struct LayerProgress {
    size: u64,
    /// The bytes on disk, including those of earlier commands.
    pub(crate) offset: u64,
    /// The bytes that this command has transferred.
    pub(crate) received: u64,
    pub(crate) is_complete: bool,
}

impl<'a> PullProgress<'a> {
    pub(crate) fn new(reporter: &'a dyn Reporter) -> Self {
        Self { reporter, layers: RefCell::default() }
    }

    pub(crate) fn message(&self, line: &str) {
        self.reporter.clear_status();
        self.reporter.message(line);
    }

    pub(crate) fn add(&self, layer: &Descriptor) {
        self.update(layer, |progress| progress.size = layer.size);
    }

    pub(crate) fn update(&self, layer: &Descriptor, change: impl FnOnce(&mut LayerProgress)) {
        change(self.layers.borrow_mut().entry(layer.digest.clone()).or_default());
    }

    /// Redraws the bar until the future is dropped.
    pub(crate) async fn draw(&self) -> Infallible {
        let started = Instant::now();
        // A short pull shows no bar.
        tokio::time::sleep(Duration::from_secs(1)).await;
        loop {
            tokio::time::sleep(self.reporter.status_interval()).await;
            self.reporter.status(&self.line(started.elapsed().as_secs_f64()));
        }
    }

    fn line(&self, seconds: f64) -> String {
        let layers = self.layers.borrow();
        if layers.is_empty() {
            return format!("waiting for the registry, {seconds:.0}s");
        }
        let mib = |bytes: fn(&LayerProgress) -> u64| {
            layers.values().map(|it| bytes(it) as f64 / MIB).sum::<f64>()
        };
        let done = mib(|layer| if layer.is_complete { layer.size } else { layer.offset });
        let (total, rate) = (mib(|layer| layer.size), mib(|layer| layer.received) / seconds);
        let bar = "=".repeat(((done / total * BAR_WIDTH as f64) as usize).min(BAR_WIDTH));
        let complete = layers.values().filter(|layer| layer.is_complete).count();
        format!(
            "[{bar:BAR_WIDTH$}] {done:.1}/{total:.1} MiB, {rate:.1} MiB/s, {complete}/{} layers, {seconds:.0}s",
            layers.len()
        )
    }
}

impl Drop for PullProgress<'_> {
    fn drop(&mut self) {
        self.reporter.clear_status();
    }
}
