//! Makes a member's wall clock jump, as after a manual change or with a faulty time server.

use super::FaultContext;
use crate::network::RAFT_MEMBERS;

const JUMPS_S: [i64; 6] = [-86_400, -3_600, -5, 5, 3_600, 86_400];

pub(super) async fn inject(ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
    let clocks = ctx.cluster.env.clocks.clone().expect("checked by `unsupported_reason`");
    let victim = ctx.pick_victim().await;
    let seconds = JUMPS_S[ctx.rng.below(JUMPS_S.len() as u64) as usize];
    ctx.log(&format!("{} is {seconds:+} s off", ctx.member_name(victim)));
    clocks.set_offset(victim, seconds)?;
    ctx.sleep_random(1_000..4_000).await;
    (0..RAFT_MEMBERS).try_for_each(|index| clocks.set_offset(index, 0))
}
