//! Restarts the members one at a time, as in an upgrade.

use super::FaultContext;

pub(super) async fn inject(ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
    ctx.cluster.wait_until_healthy().await?;
    ctx.log("all members, one after the other");
    ctx.cluster.rolling_restart().await
}
