//! A machine that is lost for good, and a new one that gets everything from the others.

use std::time::{Duration, Instant};

use super::FaultContext;
use crate::bulk;
use crate::network::RAFT_MEMBERS;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn inject(ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
    // A change is refused while it would cost the quorum.
    ctx.cluster.wait_until_healthy().await?;
    let victim = ctx.pick_victim().await;
    match ctx.rng.below(2) {
        0 => ctx.cluster.kill(victim)?,
        _ => ctx.cluster.stop(victim).await?,
    }
    replace(ctx, victim).await
}

/// Removes a member that is down, and has a new one take its place.
pub(super) async fn replace(ctx: &mut FaultContext<'_>, victim: usize) -> anyhow::Result<()> {
    let other = (victim + 1) % RAFT_MEMBERS;
    let old = ctx.name(victim);
    let endpoint = format!("http://{}", ctx.cluster.addresses()[other].0);
    let member_command =
        |args: &'static [&'static str]| [&["member", "--endpoint", &endpoint], args].concat();
    ctx.cluster.synod(&[&member_command(&["remove"])[..], &[&old]].concat()).await?;
    let is_learner = ctx.rng.below(2) == 0;
    if is_learner {
        let url = ctx.cluster.peer_url(victim);
        ctx.cluster.synod(&[&member_command(&["add", "--learner"])[..], &[&url]].concat()).await?;
    }
    // Afterwards the others have no entries any more that go back to the beginning.
    bulk::write(&ctx.cluster.addresses()).await;
    ctx.cluster.replace(victim, other)?;
    let new = ctx.name(victim);
    ctx.log(&format!("{old} is removed, {new} takes its place"));
    if is_learner {
        promote(ctx, &[&member_command(&["promote"])[..], &[&new]].concat()).await?;
    }
    ctx.cluster.wait_until_healthy().await.map(drop)
}

/// A learner is refused its vote until it has caught up.
async fn promote(ctx: &FaultContext<'_>, command: &[&str]) -> anyhow::Result<()> {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    while let Err(error) = ctx.cluster.synod(command).await {
        if Instant::now() > deadline {
            return Err(error.context("a learner gets no vote"));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}
