//! Replaces a permanently lost member with an empty one, which catches up from its peers.

use std::time::{Duration, Instant};

use super::FaultContext;
use crate::bulk;
use crate::network::RAFT_MEMBERS;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn inject(ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
    // Wait for all members first, because a membership change is rejected if it would lose the
    // quorum.
    ctx.cluster.wait_until_healthy().await?;
    let victim = ctx.pick_victim().await;
    match ctx.rng.below(2) {
        0 => ctx.cluster.kill(victim)?,
        _ => ctx.cluster.stop(victim).await?,
    }
    replace(ctx, victim).await
}

/// Removes a stopped member and starts its replacement.
pub(super) async fn replace(ctx: &mut FaultContext<'_>, victim: usize) -> anyhow::Result<()> {
    let other = (victim + 1) % RAFT_MEMBERS;
    let old_name = ctx.member_name(victim);
    let endpoint = format!("http://{}", ctx.cluster.addresses()[other].0);
    let member_command =
        |args: &'static [&'static str]| [&["member", "--endpoint", &endpoint], args].concat();
    ctx.cluster.synod(&[&member_command(&["remove"])[..], &[&old_name]].concat()).await?;
    let is_learner = ctx.rng.below(2) == 0;
    if is_learner {
        let url = ctx.cluster.peer_url(victim);
        ctx.cluster.synod(&[&member_command(&["add", "--learner"])[..], &[&url]].concat()).await?;
    }
    // Make the peers compact their logs, so that the new member needs a snapshot.
    bulk::write(&ctx.cluster.addresses()).await;
    ctx.cluster.replace(victim, other)?;
    let new_name = ctx.member_name(victim);
    ctx.log(&format!("{old_name} is removed, {new_name} takes its place"));
    if is_learner {
        promote(ctx, &[&member_command(&["promote"])[..], &[&new_name]].concat()).await?;
    }
    ctx.cluster.wait_until_healthy().await.map(drop)
}

/// Retries the promotion, which is rejected until the learner has caught up.
async fn promote(ctx: &FaultContext<'_>, command: &[&str]) -> anyhow::Result<()> {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    while let Err(error) = ctx.cluster.synod(command).await {
        if Instant::now() > deadline {
            return Err(error.context("timed out promoting the learner"));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}
