//! Delays a member's outgoing packets.

use super::FaultContext;

pub(super) async fn inject(ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
    let (victim, ms) = (ctx.pick_victim().await, 10 + ctx.rng.below(190));
    ctx.log(&format!("packets from {} are delayed by up to {ms} ms", ctx.member_name(victim)));
    let network = ctx.cluster.env.network.clone();
    network.delay(victim, ms)?;
    ctx.sleep_random(2_000..8_000).await;
    network.heal()
}
