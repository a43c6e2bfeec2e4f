//! A run: rounds of faults under load, each followed by peace and a look at everything.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use anyhow::Context;
use serde::Serialize;
use synod_base::Xoshiro256;

use crate::client::load::{Load, Round};
use crate::client::native::Signers;
use crate::cluster::{Cluster, Ground};
use crate::consensus::Consensus;
use crate::history::{Clock, History, Micros, Version};
use crate::nemesis::Nemesis;
use crate::options::Options;
use crate::report::Report;
use crate::truth::Truth;
use crate::{check, members};

/// Faults of a round go on for about so long: histories stay short enough to keep and to search.
const ROUND: Micros = 60_000_000;

/// Tortures a new cluster and returns what was found. What was done stands in the report even then.
pub(crate) async fn run(
    options: &Options,
    seed: u64,
    ground: Ground,
    report: &mut Report,
) -> anyhow::Result<Vec<String>> {
    let mut dice = Xoshiro256::new(seed);
    let mut cluster = Cluster::start(ground).await.context("the cluster does not come up")?;
    let upgrade = options.from.is_some().then(|| options.synod.canonicalize()).transpose()?;
    let mut nemesis = Nemesis::new(options.faults(), &cluster, upgrade, dice.fork(0));
    let (clock, serials) = (Clock::start(), Arc::new(AtomicU64::new(1)));
    let end = (options.minutes() * 60e6) as Micros;
    let mut number = 0;
    while clock.now() < end {
        number += 1;
        let until = if end - clock.now() < ROUND * 3 / 2 { end } else { clock.now() + ROUND };
        let round = Round::new(clock, number, &serials);
        let found = self::round(&mut cluster, &mut nemesis, &mut dice, round, until, report).await;
        report.faults.clone_from(&nemesis.done);
        let mut found = found?;
        found.extend(cluster.panics()?);
        if !found.is_empty() {
            return Ok(found);
        }
    }
    inspect(&mut cluster).await
}

async fn round(
    cluster: &mut Cluster,
    nemesis: &mut Nemesis,
    dice: &mut Xoshiro256,
    round: Round,
    until: Micros,
    report: &mut Report,
) -> anyhow::Result<Vec<String>> {
    let first = members::newest_revision(cluster).await? + 1;
    let (clock, begun) = (round.clock, round.clock.now());
    let signers = cluster.parties().map(Signers::new);
    let load = Load::start(&cluster.addresses(), signers.clone(), first, dice, round.clone());
    nemesis.rage(cluster, clock, until).await?;
    cluster.heal()?;
    cluster.wait_until_well().await?;
    let ended = clock.now();
    let (history, last) = load.finish().await?;
    report.add(&history, (begun, ended));
    let (truth, mut found) = members::compare(cluster, first, last).await?;
    found.extend(signers.iter().flat_map(Signers::accusations));
    found.extend(check::all(&round.keys(), &history, &truth));
    println!(
        "{:7.1} s  round {}: {} calls, revisions {first} to {last}: {}",
        clock.now() as f64 / 1e6,
        round.number,
        history.ops.len(),
        if found.is_empty() { "all in order" } else { "NOT IN ORDER" }
    );
    if !found.is_empty() {
        save(&cluster.ground.folder, &history, &truth)?;
    }
    Ok(found)
}

/// Ends the members, and under Raft has each directory read as a start would read it.
async fn inspect(cluster: &mut Cluster) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for place in 0..cluster.ground.places {
        cluster.stop(place).await?;
        if cluster.ground.consensus == Consensus::Pbft {
            continue;
        }
        let folder = cluster.data_dir(place).display().to_string();
        let told = cluster.synod(&["doctor", &folder, "--output", "json"]).await?;
        let findings: Vec<serde_json::Value> = serde_json::from_str(&told)?;
        // A slow disk is no fault of ours.
        let is_bad =
            |finding: &&serde_json::Value| finding["state"] != "good" && finding["check"] != "disk";
        let bad = findings.iter().filter(is_bad);
        found.extend(bad.map(|finding| format!("{}: {finding}", cluster.name(place))));
    }
    Ok(found)
}

/// The file that shows what was found: one line for each thing that a client knows, and the truth.
fn save(folder: &Path, history: &History, truth: &Truth) -> anyhow::Result<()> {
    #[derive(Serialize)]
    struct Saved<'a> {
        history: &'a History,
        truth: &'a [Version],
    }
    let file = fs::File::create(folder.join("history.json"))?;
    let saved = Saved { history, truth: truth.events() };
    serde_json::to_writer(std::io::BufWriter::new(file), &saved).context("the history is not saved")
}
