//! Injects every enabled fault in turn, in an order determined by the seed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use synod_base::Xoshiro256;

use crate::cluster::ProcessCluster;
use crate::fault::{ClusterFault, FaultContext};
use crate::history::{Micros, RunClock};

pub(crate) struct Nemesis {
    faults: Vec<ClusterFault>,
    /// The faults not yet injected in the current cycle.
    remaining: Vec<ClusterFault>,
    rng: Xoshiro256,
    /// The binary to upgrade to, until the upgrade has run.
    upgrade: Option<PathBuf>,
    pub(crate) counts: BTreeMap<ClusterFault, u32>,
}

impl Nemesis {
    /// Creates a nemesis, skipping unsupported faults with a warning.
    pub(crate) fn new(
        requested_faults: &[ClusterFault],
        cluster: &ProcessCluster,
        upgrade: Option<PathBuf>,
        rng: Xoshiro256,
    ) -> Self {
        let mut faults = requested_faults.to_vec();
        faults.retain(|fault| match fault.unsupported_reason(cluster) {
            None => true,
            Some(reason) => {
                eprintln!("SKIPPED: no {} faults: {reason}", fault.name());
                false
            }
        });
        Self { faults, remaining: Vec::new(), rng, upgrade, counts: BTreeMap::new() }
    }

    /// Injects faults until `deadline`, with random gaps that may be too short for a full recovery.
    pub(crate) async fn run(
        &mut self,
        cluster: &mut ProcessCluster,
        clock: RunClock,
        deadline: Micros,
    ) -> anyhow::Result<()> {
        if let Some(synod) = self.upgrade.take() {
            println!("{:7.1} s  upgrade    one member after the other", clock.now() as f64 / 1e6);
            cluster.env.synod = synod;
            cluster.env.serves_consul = true;
            cluster.rolling_restart().await?;
        }
        while clock.now() < deadline {
            let Some(fault) = self.next_fault() else {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            let mut ctx = FaultContext { cluster, rng: &mut self.rng, clock, fault };
            fault.inject(&mut ctx).await?;
            *self.counts.entry(fault).or_default() += 1;
            let gap = Duration::from_millis(self.rng.below(4_000));
            tokio::time::sleep(gap).await;
            if let [(_, output), ..] = &cluster.reap_exited()?[..] {
                bail!("{output}");
            }
        }
        Ok(())
    }

    fn next_fault(&mut self) -> Option<ClusterFault> {
        if self.remaining.is_empty() {
            self.remaining.clone_from(&self.faults);
        }
        let index = self.rng.below(self.remaining.len().max(1) as u64);
        (!self.remaining.is_empty()).then(|| self.remaining.swap_remove(index as usize))
    }
}
