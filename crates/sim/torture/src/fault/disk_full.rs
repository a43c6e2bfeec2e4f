//! A disk without room. The log has room ahead, so it is filled up to where the member needs more.

use super::FaultContext;
use crate::bulk;
use crate::network::RAFT_MEMBERS;

pub(super) async fn inject(ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
    let disk = ctx.cluster.env.disk.clone().expect("it is no obstacle");
    let (victim, left) = (RAFT_MEMBERS - 1, ctx.rng.below(4 << 20));
    ctx.log(&format!("{} has {} KiB left", ctx.name(victim), left >> 10));
    disk.fill(left)?;
    bulk::write(&ctx.cluster.addresses()).await;
    ctx.sleep_random(500..3_000).await;
    disk.free()?;
    for (index, output) in ctx.cluster.reap_exited()? {
        ctx.log(&format!("{output}; it has room again and is started"));
        ctx.cluster.restart(index)?;
    }
    Ok(())
}
