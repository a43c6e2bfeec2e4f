//! Runs rounds of faults under load. After each round, heals the cluster and checks the history.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use anyhow::Context;
use serde::Serialize;
use synod_base::Xoshiro256;

use crate::client::consul;
use crate::client::load::{LoadGenerator, RoundContext};
use crate::client::native::PbftClients;
use crate::cluster::{ClusterEnv, ProcessCluster};
use crate::committed_log::CommittedLog;
use crate::consensus::ConsensusProtocol;
use crate::curator::CuratorProgram;
use crate::history::{ClientHistory, KeyVersion, Micros, RunClock};
use crate::nemesis::Nemesis;
use crate::options::TortureArgs;
use crate::report::TortureReport;
use crate::{check, members};

/// Approximate length of a round, which keeps histories small enough to store and check.
const ROUND_DURATION: Micros = 60_000_000;

/// Tortures a new cluster and returns the violations. Updates `report` even on failure.
pub(crate) async fn run(
    args: &TortureArgs,
    seed: u64,
    mut env: ClusterEnv,
    curator: Option<&CuratorProgram>,
    report: &mut TortureReport,
) -> anyhow::Result<Vec<String>> {
    let mut rng = Xoshiro256::new(seed);
    // An earlier release may lack the flag, so its members get it with the upgrade.
    env.serves_consul = env.consensus == ConsensusProtocol::Raft && args.from.is_none();
    env.serves_zookeeper = curator.is_some();
    let mut cluster = ProcessCluster::start(env).await.context("failed to start the cluster")?;
    let upgrade = args.from.is_some().then(|| args.synod.canonicalize()).transpose()?;
    let mut nemesis = Nemesis::new(args.faults(), &cluster, upgrade, rng.fork(0));
    let (clock, serials) = (RunClock::start(), Arc::new(AtomicU64::new(1)));
    let end = (args.minutes() * 60e6) as Micros;
    let mut number = 0;
    while clock.now() < end {
        number += 1;
        let round_end = if end - clock.now() < ROUND_DURATION * 3 / 2 {
            end
        } else {
            clock.now() + ROUND_DURATION
        };
        let round = RoundContext::new(clock, number, &serials);
        let violations = self::run_round(
            &mut cluster,
            &mut nemesis,
            &mut rng,
            curator,
            round,
            round_end,
            report,
        )
        .await;
        report.faults.clone_from(&nemesis.counts);
        let mut violations = violations?;
        violations.extend(cluster.panics()?);
        if !violations.is_empty() {
            return Ok(violations);
        }
    }
    if cluster.env.serves_consul && report.consul_reads == 0 {
        return Ok(vec!["no read of Consul's API succeeded".into()]);
    }
    stop_and_inspect(&mut cluster).await
}

async fn run_round(
    cluster: &mut ProcessCluster,
    nemesis: &mut Nemesis,
    rng: &mut Xoshiro256,
    curator: Option<&CuratorProgram>,
    round: RoundContext,
    round_end: Micros,
    report: &mut TortureReport,
) -> anyhow::Result<Vec<String>> {
    // The workers stop with each round, because comparing the members needs an idle cluster.
    let workers = match curator {
        Some(program) => Some(program.start(cluster).await?),
        None => None,
    };
    let first_revision = members::newest_revision(cluster).await? + 1;
    let (clock, started) = (round.clock, round.clock.now());
    let pbft = cluster.pbft().map(PbftClients::new);
    let load = LoadGenerator::start(
        &cluster.addresses(),
        pbft.clone(),
        first_revision,
        rng,
        round.clone(),
    );
    let consul = pbft.is_none().then(|| {
        let members = (0..cluster.env.member_count).map(|index| cluster.consul_address(index));
        tokio::task::spawn_local(consul::run(members.collect(), rng.fork(5), round.clone()))
    });
    nemesis.run(cluster, clock, round_end).await?;
    cluster.heal()?;
    cluster.wait_until_healthy().await?;
    let ended = clock.now();
    let (mut history, last_revision) = load.finish().await?;
    if let Some(consul) = consul {
        history.consul = consul.await.context("a Consul client panicked")?;
    }
    report.add(&history, (started, ended));
    let holds = match workers {
        Some(workers) => check::curator::check(&workers.finish().await?),
        None => Ok(0),
    };
    let (log, mut violations) = members::compare(cluster, first_revision, last_revision).await?;
    match holds {
        Ok(holds) => report.curator_holds += holds,
        Err(violation) => violations.push(format!("{violation}; see curator.txt")),
    }
    violations.extend(pbft.iter().flat_map(PbftClients::faulty_member_violations));
    violations.extend(check::all(&round.key_prefix(), &history, &log));
    println!(
        "{:7.1} s  round {}: {} calls, revisions {first_revision} to {last_revision}: {}",
        clock.now() as f64 / 1e6,
        round.number,
        history.ops.len(),
        if violations.is_empty() { "ok" } else { "FAILED" }
    );
    if !violations.is_empty() {
        save_history(&cluster.env.dir, &history, &log)?;
    }
    Ok(violations)
}

/// Stops the members and, under Raft, checks each data directory with `synod doctor`.
async fn stop_and_inspect(cluster: &mut ProcessCluster) -> anyhow::Result<Vec<String>> {
    let mut violations = Vec::new();
    for index in 0..cluster.env.member_count {
        cluster.stop(index).await?;
        if cluster.env.consensus == ConsensusProtocol::Pbft {
            continue;
        }
        let dir = cluster.data_dir(index).display().to_string();
        let output = cluster.synod(&["doctor", &dir, "--output", "json"]).await?;
        let findings: Vec<serde_json::Value> = serde_json::from_str(&output)?;
        // A slow disk is not a bug in Synod.
        let is_bad =
            |finding: &&serde_json::Value| finding["state"] != "good" && finding["check"] != "disk";
        let bad = findings.iter().filter(is_bad);
        violations.extend(bad.map(|finding| format!("{}: {finding}", cluster.name(index))));
    }
    Ok(violations)
}

/// Writes the client history and the committed events to `history.json`.
fn save_history(dir: &Path, history: &ClientHistory, log: &CommittedLog) -> anyhow::Result<()> {
    #[derive(Serialize)]
    struct HistoryFile<'a> {
        history: &'a ClientHistory,
        truth: &'a [KeyVersion],
    }
    let file = fs::File::create(dir.join("history.json"))?;
    let saved = HistoryFile { history, truth: log.events() };
    serde_json::to_writer(std::io::BufWriter::new(file), &saved)
        .context("failed to write history.json")
}
