//! Restarts a removed member next to its replacement: with its old directory, an edited one, and a
//! copy of another member's. The removed member must exit, and all others must keep running.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};

use super::{FaultContext, membership};
use crate::network::RAFT_MEMBERS;

pub(super) async fn inject(ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
    ctx.cluster.wait_until_healthy().await?;
    let index = ctx.pick_victim().await;
    let (name, other) = (ctx.member_name(index), (index + 1) % RAFT_MEMBERS);
    let id = ctx
        .cluster
        .status(index)
        .await
        .context("failed to get the status of a healthy member")?
        .id
        .to_string();
    let saved_dir = ctx.cluster.env.dir.join("removed");
    ctx.cluster.stop(index).await?;
    copy_dir(&ctx.cluster.data_dir(index), &saved_dir)?;
    let file = saved_dir.join("store/incarnations");
    let incarnations = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    membership::replace(ctx, index).await?;
    for variant in ["its old directory", "an edited directory"] {
        ctx.log(&format!("{name} comes back with {variant}"));
        let output =
            ctx.cluster.spawn_extra(index, &name, &saved_dir, &[])?.wait_for_exit().await?;
        let is_expected = output.contains("was removed from the cluster");
        ensure!(
            is_expected,
            "{name} came back with {variant} and exited with unexpected output: {output}"
        );
        fs::write(&file, forge_incarnations(&incarnations, &id)?)?;
    }
    fs::remove_dir_all(&saved_dir)?;
    copy_dir(&ctx.cluster.data_dir(other), &saved_dir)?;
    ctx.log(&format!("{name} comes back with a copy of {}'s directory", ctx.member_name(other)));
    let output = ctx.cluster.spawn_extra(index, &name, &saved_dir, &[])?.wait_for_exit().await?;
    // The process is normally rejected as a duplicate. Its log was copied during writes, so it may
    // instead have a gap and fail to open.
    let is_expected = output.contains("runs already") || output.contains("can't be opened");
    ensure!(
        is_expected,
        "{name} came back with a copy and exited with unexpected output: {output}"
    );
    fs::remove_dir_all(&saved_dir)?;
    ctx.cluster.wait_until_healthy().await.map(drop)
}

/// Changes the recorded incarnation (data directory identity) of every member except `own_id`, so
/// that their disks appear to have been replaced.
fn forge_incarnations(incarnations: &str, own_id: &str) -> anyhow::Result<String> {
    let edit = |line: &str| {
        let (id, incarnation) =
            line.split_once(' ').with_context(|| format!("invalid incarnation line {line:?}"))?;
        let incarnation = u64::from_str_radix(incarnation, 16)?;
        let incarnation = if id == own_id { incarnation } else { incarnation.wrapping_add(5) };
        Ok(format!("{id} {incarnation:016x}\n"))
    };
    incarnations.lines().map(edit).collect()
}

/// Copies the files of a directory that may be in use.
fn copy_dir(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, target) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else if kind.is_file()
            && let Err(error) = fs::copy(entry.path(), &target)
            // Ignore missing files, because a running member deletes its old ones.
            && error.kind() != std::io::ErrorKind::NotFound
        {
            return Err(error).with_context(|| target.display().to_string());
        }
    }
    Ok(())
}
