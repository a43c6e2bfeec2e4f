//! Joins two members concurrently, waits until both are voters, and removes them again.

use std::time::{Duration, Instant};

use anyhow::ensure;

use super::FaultContext;
use crate::network::RAFT_MEMBERS;

const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn inject(ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
    ctx.cluster.wait_until_healthy().await?;
    let index = ctx.random_member();
    let endpoint = format!("http://{}", ctx.cluster.addresses()[index].0);
    let join_url = ctx.cluster.peer_url(index);
    let names = ["crowd-1", "crowd-2"];
    ctx.log(&format!("{} join at once", names.join(" and ")));
    let dir = ctx.cluster.env.dir.clone();
    let mut extras = Vec::new();
    for (number, name) in names.iter().enumerate() {
        let member = (index + 1 + number) % RAFT_MEMBERS;
        extras.push(ctx.cluster.spawn_extra(
            member,
            name,
            &dir.join(name),
            &["--join", &join_url],
        )?);
    }
    let list_args = ["member", "--endpoint", &endpoint, "list", "--output", "json"];
    let deadline = Instant::now() + JOIN_TIMEOUT;
    loop {
        let member_list: serde_json::Value =
            serde_json::from_str(&ctx.cluster.synod(&list_args).await?)?;
        let is_voter = |name: &&str| {
            let members = member_list["members"].as_array().into_iter().flatten();
            members
                .into_iter()
                .any(|member| member["name"] == **name && member["is_learner"] == false)
        };
        if names.iter().all(is_voter) {
            break;
        }
        ensure!(
            Instant::now() < deadline,
            "timed out waiting for both new members to become voters: {member_list}"
        );
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    for (name, extra) in names.iter().zip(extras) {
        ctx.cluster.synod(&["member", "--endpoint", &endpoint, "remove", name]).await?;
        let output = extra.wait_for_exit().await?;
        ensure!(
            output.contains("was removed from the cluster"),
            "{name} exited with unexpected output: {output}"
        );
        std::fs::remove_dir_all(dir.join(name))?;
    }
    ctx.cluster.wait_until_healthy().await.map(drop)
}
