//! Makes a member's fsync fail by filling the tmpfs that backs its sparse disk image.
//!
//! The kernel keeps the unwritten pages in its cache and marks them clean, so the restarted member
//! reads them back as if they were durable. A simulated reboot then drops them.

use super::FaultContext;
use crate::bulk;
use crate::network::RAFT_MEMBERS;

pub(super) async fn inject(ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
    let disk = ctx.cluster.env.disk.clone().expect("checked by `unsupported_reason`");
    let victim = RAFT_MEMBERS - 1;
    ctx.log(&format!("writes of {} do not reach its disk", ctx.member_name(victim)));
    disk.fill_pool()?;
    bulk::write(&ctx.cluster.addresses()).await;
    ctx.sleep_random(500..3_000).await;
    disk.free()?;
    for (index, output) in ctx.cluster.reap_exited()? {
        ctx.log(&format!("{output}; restarting it with a healthy disk"));
        ctx.cluster.restart(index)?;
    }
    ctx.sleep_random(1_000..6_000).await;
    ctx.log(&format!("the machine of {} restarts", ctx.member_name(victim)));
    match ctx.rng.below(2) {
        0 => ctx.cluster.kill(victim)?,
        _ => ctx.cluster.stop(victim).await?,
    }
    disk.remount()?;
    ctx.cluster.restart(victim)
}
