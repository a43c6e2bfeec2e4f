//! Fills a member's disk. The log is preallocated, so bulk writes follow to make the member need
//! more space.

use super::FaultContext;
use crate::bulk;
use crate::network::RAFT_MEMBERS;

pub(super) async fn inject(ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
    let disk = ctx.cluster.env.disk.clone().expect("checked by `unsupported_reason`");
    let (victim, free_bytes) = (RAFT_MEMBERS - 1, ctx.rng.below(4 << 20));
    ctx.log(&format!("{} has {} KiB left", ctx.member_name(victim), free_bytes >> 10));
    disk.fill(free_bytes)?;
    bulk::write(&ctx.cluster.addresses()).await;
    ctx.sleep_random(500..3_000).await;
    disk.free()?;
    for (index, output) in ctx.cluster.reap_exited()? {
        ctx.log(&format!("{output}; restarting it with free space"));
        ctx.cluster.restart(index)?;
    }
    Ok(())
}
