//! Kills one or all members with SIGKILL. The page cache survives, as in a process crash.

use super::FaultContext;

pub(super) async fn inject(ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
    let victims = match ctx.rng.below(3) {
        0 => (0..ctx.cluster.env.member_count).collect(),
        _ => vec![ctx.pick_victim().await],
    };
    let names: Vec<String> = victims.iter().map(|index| ctx.member_name(*index)).collect();
    ctx.log(&names.join(", "));
    victims.iter().try_for_each(|index| ctx.cluster.kill(*index))?;
    ctx.sleep_random(0..3_000).await;
    victims.iter().try_for_each(|index| ctx.cluster.restart(*index))
}
