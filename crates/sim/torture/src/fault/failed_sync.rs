//! A sync that fails, because the pool below the disk has no room. The kernel keeps in its cache what it
//! could not write and takes it for written. The member starts again and reads that; then the machine
//! restarts, and what no disk has is gone.

use super::FaultContext;
use crate::bulk;
use crate::network::RAFT_MEMBERS;

pub(super) async fn inject(ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
    let disk = ctx.cluster.env.disk.clone().expect("it is no obstacle");
    let victim = RAFT_MEMBERS - 1;
    ctx.log(&format!("what {} writes does not reach its disk", ctx.name(victim)));
    disk.fill_pool()?;
    bulk::write(&ctx.cluster.addresses()).await;
    ctx.sleep_random(500..3_000).await;
    disk.free()?;
    for (index, output) in ctx.cluster.reap_exited()? {
        ctx.log(&format!("{output}; its disk is well again and it is started"));
        ctx.cluster.restart(index)?;
    }
    ctx.sleep_random(1_000..6_000).await;
    ctx.log(&format!("the machine of {} restarts", ctx.name(victim)));
    match ctx.rng.below(2) {
        0 => ctx.cluster.kill(victim)?,
        _ => ctx.cluster.stop(victim).await?,
    }
    disk.remount()?;
    ctx.cluster.restart(victim)
}
