//! What it costs to publish an event durably, beside what people use for that.
//!
//! All servers stand on this machine and one disk, sync every write, and get the same load from the same client in
//! turns: `A B C A B C ..`. The client shares the processors with them, so ratios say more than rates. A server that is
//! not installed is left out, and that is said.
//!
//! The client is `events`, a bench of `synod-bench`.

mod anchors;
mod ours;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::child::Child;
use crate::figures::Figures;
use crate::median::median;
use crate::{build, disk};
use ours::Ours;

/// How much is measured.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// How often each server gets its turn; the medians of all turns are shown.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=50))]
    rounds: u32,
    /// Events per turn, of 1 KB.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1_000..=2_000_000))]
    events: u32,
    /// Publishers side by side.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    publishers: u32,
    /// Where the servers keep their data: a folder on a disk [default: the folder `target`].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The `synod` to measure [default: `$SYNOD_BINARY`, or a fresh build].
    #[arg(long, value_name = "FILE")]
    synod: Option<PathBuf>,
    /// Leaves the others out.
    #[arg(long)]
    alone: bool,
}

/// A server at work. Its processes end with this value.
pub(super) struct Contender {
    name: &'static str,
    /// What the client calls its protocol.
    kind: &'static str,
    address: String,
    secret: String,
    pids: String,
    can_replay: bool,
    _keeps: Box<dyn std::any::Any>,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let synod = match &options.synod {
        Some(file) => file.clone(),
        None => build::synod(root, "release")?,
    };
    let load = build::bench(root, "synod-bench", "events", "release")?;
    let parent = options.dir.clone().unwrap_or_else(|| root.join("target"));
    fs::create_dir_all(&parent).with_context(|| format!("{} is no folder", parent.display()))?;
    let dir = tempfile::Builder::new().prefix("bench-events-").tempdir_in(&parent)?;
    disk::refuse_memory(dir.path())?;
    println!("{}", disk::sync_times(dir.path())?);

    let one = Ours::start(&synod, &dir.path().join("one"), &[])?;
    let three = Ours::start(&synod, &dir.path().join("three"), &["--members", "3"])?;
    let delivered = [&one, &three].map(|ours| ours.deliver(&load));
    let mut contenders = vec![one.contender("synod")?, three.contender("synod×3")?];
    if !options.alone {
        contenders.extend(anchors::start_all(dir.path())?);
    }
    for (what, turns) in measure(options, &load, &contenders)? {
        print_table(what, &contenders, &turns);
    }
    for (name, figures) in ["synod", "synod×3"].iter().zip(delivered) {
        println!("{name}, published to delivered at 1,000 events/s: {}", figures?);
    }
    Ok(())
}

/// The turns of each contender, for each thing that is measured.
type Turns = Vec<Vec<Figures>>;

fn measure(
    options: &Options,
    load: &Path,
    contenders: &[Contender],
) -> anyhow::Result<[(&'static str, Turns); 2]> {
    let (publishers, events) = (options.publishers.to_string(), options.events.to_string());
    let mut published = vec![Vec::new(); contenders.len()];
    let mut replayed = published.clone();
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        for (at, contender) in contenders.iter().enumerate() {
            published[at].push(contender.turn(load, "publish", &[&publishers, &events])?);
            if contender.can_replay {
                replayed[at].push(contender.turn(load, "replay", &[&events])?);
            }
        }
    }
    Ok([("publish", published), ("replay", replayed)])
}

/// A line for each contender. How often the first one's rate is another's is the median over the rounds, since what
/// else the machine does weighs on all turns of a round alike.
fn print_table(what: &str, contenders: &[Contender], turns: &Turns) {
    println!(
        "{what:<12}{:>10}{:>10}{:>10}{:>12}{:>12}",
        "events/s", "p50 ms", "p99 ms", "CPU µs", "synod is ×"
    );
    for (contender, its) in contenders.iter().zip(turns).filter(|(_, its)| !its.is_empty()) {
        let middle = |figure: fn(&Figures) -> f64| median(its.iter().map(figure).collect());
        let pairs = turns[0].iter().zip(its);
        let ratio = median(pairs.map(|(ours, other)| ours.per_s / other.per_s).collect());
        println!(
            "{:<12}{:>10.0}{:>10.2}{:>10.2}{:>12.1}{ratio:>12.2}",
            contender.name,
            middle(|turn| turn.per_s),
            middle(|turn| turn.p50_ms),
            middle(|turn| turn.p99_ms),
            middle(|turn| turn.cpu_us),
        );
    }
}

impl Contender {
    fn turn(&self, load: &Path, what: &str, amounts: &[&str]) -> anyhow::Result<Figures> {
        let target = [what, self.kind, &self.address, &self.secret];
        let args = [&target[..], amounts, &[&self.pids]].concat();
        let mut child = Child::start_and_read(load, &args)
            .with_context(|| format!("{} does not bear {what}", self.name))?;
        child.wait()?;
        Figures::parse(child.line())
    }
}
