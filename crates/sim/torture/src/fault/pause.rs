//! Suspends a member with SIGSTOP. A resumed leader must not serve reads from stale state.

use rustix::process::Signal;

use super::FaultContext;

pub(super) async fn inject(ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
    let victim = ctx.pick_victim().await;
    let duration = ctx.random_duration(300..6_000);
    ctx.log(&format!("{} for {duration:?}", ctx.member_name(victim)));
    ctx.cluster.signal(victim, Signal::STOP)?;
    tokio::time::sleep(duration).await;
    ctx.cluster.signal(victim, Signal::CONT)
}
