//! Puts known bugs back, one at a time, and looks for seeds that find them: `cargo xtask mutants`.
//!
//! Which bug is put back holds for a whole process, so each is hunted in a process of its own;
//! that also ends those whose bug is never to return.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::{Parser, Subcommand};
use serde::{Deserialize, Serialize};
use synod_diagram::{Caption, Diagram, EventSelection, TextOptions};
use synod_lab::catalogue::{self, Row};
use synod_lab::{
    Arena, Failure, FaultClasses, Found, Hunt, Hunted, Kill, Matrix, Profile, REPLAYS_MAX, Shrunk,
    Survivor, Swarm, Trial, format_script, read_script, run_script, told, try_script,
};
use synod_overlay::switch;
use synod_record::{FateOf, Script, What};
use synod_world::Recording;

#[derive(Parser)]
#[command(about = "Puts known bugs back and looks for seeds that find them")]
struct Cli {
    #[command(subcommand)]
    command: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Makes the pinned kill of a bug small and draws what the bug leads to.
    Draw {
        /// The bug.
        id: String,
        /// Writes the diagram as a page, too.
        #[arg(long)]
        html: Option<PathBuf>,
    },
    /// Looks for seeds that find the bugs, and writes what it finds to the kill matrix.
    Hunt(HuntOptions),
    /// Looks for one bug in this process and prints what it finds as JSON.
    HuntOne {
        /// The bug.
        id: String,
        #[command(flatten)]
        bounds: Bounds,
    },
    /// Writes docs/mutants.md again.
    Page,
    /// Replays the pinned kills: each must fail with its bug and pass without. With a script, shows
    /// what the bug does to it.
    Replay {
        /// The bug; all when not given.
        id: Option<String>,
        /// The script; the pinned one when not given.
        script: Option<PathBuf>,
        /// Prints how members changed and what went wrong from outside.
        #[arg(long)]
        story: bool,
    },
}

#[derive(clap::Args)]
struct HuntOptions {
    /// The bugs; all that can be put back when not given.
    ids: Vec<String>,
    /// Only bugs of which no kill is known.
    #[arg(long)]
    missing: bool,
    /// Only bugs of which no kill is known that still holds.
    #[arg(long)]
    stale: bool,
    #[command(flatten)]
    bounds: Bounds,
}

#[derive(Clone, clap::Args)]
struct Bounds {
    /// The most seeds per profile; the tier's bound when not given.
    #[arg(long)]
    seeds: Option<u64>,
    /// Profiles to look in; those that fit the bug when not given.
    #[arg(long)]
    profile: Vec<Profile>,
    /// Threads.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Seconds after which the search for one bug ends.
    #[arg(long, default_value_t = 900)]
    seconds: u64,
    /// The most scripts that are run to shrink a failure.
    #[arg(long, default_value_t = REPLAYS_MAX)]
    replays: u32,
    /// Where the shrunk script is written, as `<bug>.json` in this folder.
    #[arg(long)]
    save: Option<PathBuf>,
    /// Pins the shrunk script as the bug's scenario, instead of the seed. Goes with what follows.
    #[arg(long)]
    pin: bool,
    /// Voters at the beginning.
    #[arg(long, requires = "pin")]
    members: Option<u32>,
    /// Classes of faults that every seed makes use of.
    #[arg(long, requires = "pin", default_value = "none")]
    always: FaultClasses,
}

fn main() -> anyhow::Result<ExitCode> {
    match Cli::parse().command {
        Action::Draw { id, html } => draw(row(&id)?, html.as_deref()),
        Action::Hunt(options) => hunt(&options),
        Action::HuntOne { id, bounds } => {
            let found = hunt_one(row(&id)?, &bounds)?;
            println!("{}", serde_json::to_string(&found)?);
            Ok(ExitCode::SUCCESS)
        }
        Action::Page => {
            fs::write(page_path(), load_matrix()?.page())?;
            Ok(ExitCode::SUCCESS)
        }
        Action::Replay { id: Some(id), script: Some(path), story } => show(row(&id)?, &path, story),
        Action::Replay { id, .. } => replay(id.as_deref()),
    }
}

/// What one process found.
#[derive(Serialize, Deserialize)]
enum Told {
    Killed(Kill),
    Survived { seeds_tried: u64, dirty: Vec<(Profile, u64)> },
}

fn hunt(options: &HuntOptions) -> anyhow::Result<ExitCode> {
    let mut matrix = load_matrix()?;
    let rows: Vec<&Row> = if options.ids.is_empty() {
        catalogue::rows().filter(|row| row.inapplicable.is_none()).collect()
    } else {
        options.ids.iter().map(|id| row(id)).collect::<anyhow::Result<_>>()?
    };
    let mut survived = 0;
    for row in rows {
        if let Some(kill) = matrix.kill(row.id)
            && (options.missing || options.stale && complaints(kill)?.is_empty())
        {
            continue;
        }
        let started = Instant::now();
        let told = in_child(row, options)?;
        let seconds = started.elapsed().as_secs_f64();
        match told {
            Some(Told::Killed(kill)) => {
                eprintln!(
                    "{}: killed after {} seeds by {} ({:?}), {seconds:.1} s",
                    row.id, kill.seeds_tried, kill.oracle, kill.found
                );
                matrix.add_kill(kill);
            }
            Some(Told::Survived { seeds_tried, dirty }) => {
                survived += 1;
                eprintln!("{}: SURVIVED {seeds_tried} seeds, {seconds:.1} s", row.id);
                for (profile, seed) in dirty {
                    eprintln!("  {profile} {seed} also fails without the bug");
                }
                matrix.add_survivor(Survivor { id: row.id.into(), seeds_tried });
            }
            None => {
                survived += 1;
                eprintln!("{}: gave up after {seconds:.1} s", row.id);
            }
        }
        // After each: a search that is interrupted keeps what it has.
        fs::write(matrix_path(), matrix.format())?;
        fs::write(page_path(), matrix.page())?;
    }
    Ok(if survived == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// How much longer than its time a search may take: its last runs, and clean ones.
const GRACE_SECONDS: u64 = 30;

/// Hunts in a process of its own; nothing when that took too long.
fn in_child(row: &Row, options: &HuntOptions) -> anyhow::Result<Option<Told>> {
    let bounds = &options.bounds;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["hunt-one", row.id, "--jobs", &bounds.jobs.to_string()]);
    command.args(["--replays", &bounds.replays.to_string()]);
    command.args(["--seconds", &bounds.seconds.to_string()]);
    if let Some(seeds) = bounds.seeds {
        command.args(["--seeds", &seeds.to_string()]);
    }
    for profile in &bounds.profile {
        command.args(["--profile", profile.name()]);
    }
    if bounds.pin {
        command.args(["--pin", "--always", &bounds.always.to_string()]);
    }
    if let Some(members) = bounds.members {
        command.args(["--members", &members.to_string()]);
    }
    if let Some(folder) = &bounds.save {
        command.arg("--save").arg(folder);
    }
    let mut child = command.stdout(Stdio::piped()).spawn().context("cannot start the search")?;
    // It ends by itself in time, unless the bug keeps a run from ending.
    let deadline = Instant::now() + Duration::from_secs(bounds.seconds + GRACE_SECONDS);
    // It prints one line at the end, which fits the pipe: it never waits for us to read.
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if Instant::now() >= deadline {
            child.kill()?;
            child.wait()?;
            return Ok(None);
        }
        thread::sleep(Duration::from_millis(5));
    };
    let output = child.wait_with_output()?;
    if !status.success() {
        bail!("the search for {} ended with {status}", row.id);
    }
    Ok(Some(serde_json::from_slice(&output.stdout)?))
}

fn hunt_one(row: &'static Row, bounds: &Bounds) -> anyhow::Result<Told> {
    let deadline = Instant::now() + Duration::from_secs(bounds.seconds);
    let arena = Switched { mutant: mutant(row)?, deadline: Some(deadline) };
    switch::select(Some(arena.mutant));
    let profiles =
        if bounds.profile.is_empty() { Hunt::profiles_for(row) } else { bounds.profile.clone() };
    let swarm = |profile| Swarm {
        members: bounds.members,
        always: bounds.always.clone(),
        ..Swarm::new(profile)
    };
    let hunt = Hunt {
        row,
        swarms: profiles.into_iter().map(swarm).collect(),
        seeds_max: bounds.seeds.unwrap_or(row.tier.seeds_max()),
        jobs: bounds.jobs,
        replays_max: bounds.replays,
    };
    // What has a scenario was looked for in vain by seeds, or for long.
    let name = format!("{}.json", row.id);
    let scenario = scenario_path(&name);
    let by_scenario = if scenario.exists() && !bounds.pin {
        hunt.run_scenario(&name, &read_script(&scenario)?, &arena)
    } else {
        None
    };
    Ok(match by_scenario.unwrap_or_else(|| hunt.run(&arena)) {
        Hunted::Killed(mut kill, shrunk) => {
            if bounds.pin {
                if arena.clean(&shrunk.script).violation.is_some() {
                    bail!("the shrunk script for {} also fails without the bug", row.id);
                }
                fs::write(scenario_path(&name), format_script(&shrunk.script))?;
                kill.found = Found::Scenario(name.clone());
            }
            if let Some(folder) = &bounds.save {
                fs::write(folder.join(name), format_script(&shrunk.script))?;
            }
            Told::Killed(*kill)
        }
        Hunted::Survived { seeds_tried, dirty } => Told::Survived { seeds_tried, dirty },
    })
}

fn replay(only: Option<&str>) -> anyhow::Result<ExitCode> {
    let matrix = load_matrix()?;
    let mut failures = 0;
    let mut count = 0;
    for kill in matrix.kills.iter().filter(|kill| only.is_none_or(|id| id == kill.id)) {
        count += 1;
        for complaint in complaints(kill)? {
            failures += 1;
            eprintln!("{complaint}");
        }
    }
    eprintln!("{count} kills replayed, {failures} not as pinned");
    Ok(if failures == 0 && count > 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The script that finds the bug.
fn pinned(kill: &Kill) -> anyhow::Result<Script> {
    Ok(match &kill.found {
        Found::Scenario(name) => read_script(&scenario_path(name))?,
        Found::Seed { profile, seed } => Swarm::new(*profile).script(*seed),
    })
}

/// What is not as it was pinned.
fn complaints(kill: &Kill) -> anyhow::Result<Vec<String>> {
    let script = pinned(kill)?;
    let row = row(&kill.id)?;
    let arena = Switched { mutant: mutant(row)?, deadline: None };
    let mutated = arena.mutated(&script).violation;
    let is_shown = mutated.is_some_and(|violation| row.is_shown_by(violation.oracle));
    let clean = arena.clean(&script).violation;
    switch::select(None);
    let (id, found) = (&kill.id, &kill.found);
    let mut complaints = Vec::new();
    if !is_shown {
        let remedy = "the code or the swarm has changed; search with `hunt --stale`";
        complaints.push(format!("{id}: {found:?} no longer finds it ({remedy})"));
    }
    if let Some(violation) = clean {
        complaints.push(format!("{id}: {found:?} fails without the bug: {violation}"));
    }
    Ok(complaints)
}

fn draw(row: &'static Row, html: Option<&Path>) -> anyhow::Result<ExitCode> {
    let id = row.id;
    let matrix = load_matrix()?;
    let kill = matrix.kill(id).with_context(|| format!("no kill of {id} is known"))?;
    let arena = Switched { mutant: mutant(row)?, deadline: None };
    let hunt = Hunt { row, swarms: Vec::new(), seeds_max: 0, jobs: 1, replays_max: REPLAYS_MAX };
    let Some(Hunted::Killed(_, shrunk)) = hunt.run_scenario(id, &pinned(kill)?, &arena) else {
        bail!("the pinned kill of {id} no longer holds; search with `hunt --stale`");
    };
    let Shrunk { script, violation, .. } = *shrunk;
    switch::select(Some(arena.mutant));
    let trace = told(run_script(&script, Recording::Trace).1.trace, Some(&violation));
    let failure =
        Failure { seed: None, commit: None, mutant: Some(id), script, path: None, violation };
    let caption = Caption {
        title: format!("{id}, {}: {}", row.what, failure.violation),
        notes: failure.notes(),
        replay: Some(format!("cargo xtask mutants draw {id}")),
    };
    let diagram = Diagram::new(&trace, EventSelection::Ancestors);
    if let Some(path) = html {
        fs::write(path, diagram.html(&caption))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    println!("{}", diagram.text(&caption, TextOptions::default()));
    Ok(ExitCode::SUCCESS)
}

fn show(row: &'static Row, path: &Path, is_story: bool) -> anyhow::Result<ExitCode> {
    let script = read_script(path)?;
    let arena = Switched { mutant: mutant(row)?, deadline: None };
    if is_story {
        switch::select(Some(arena.mutant));
        print_story(&script);
    }
    let Some(violation) = arena.mutated(&script).violation else {
        println!("{}: nothing is broken", row.id);
        return Ok(ExitCode::SUCCESS);
    };
    let path = Some(path.to_path_buf());
    let mutant = Some(row.id);
    print!("{}", Failure { seed: None, commit: None, mutant, script, path, violation });
    Ok(ExitCode::FAILURE)
}

fn print_story(script: &Script) {
    let trace = run_script(script, Recording::Trace).1.trace.unwrap_or_default();
    for event in trace.events {
        let (What::Fault { label }
        | What::Invoked { label }
        | What::Returned { label }
        | What::State { label }
        | What::Violation { label }) = event.what
        else {
            continue;
        };
        println!("{} n{} {label}", event.at, event.node);
    }
}

/// Runs scripts with and without one bug.
struct Switched {
    mutant: &'static str,
    /// When the search is to end.
    deadline: Option<Instant>,
}

impl Arena for Switched {
    fn mutated(&self, script: &Script) -> Trial {
        switch::select(Some(self.mutant));
        try_script(script)
    }

    fn clean(&self, script: &Script) -> Trial {
        switch::select(None);
        let trial = try_script(script);
        switch::select(Some(self.mutant));
        trial
    }

    fn is_time_up(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    fn fates(&self, script: &Script) -> Vec<FateOf> {
        run_script(script, Recording::Trace).1.fates
    }
}

fn row(id: &str) -> anyhow::Result<&'static Row> {
    catalogue::row(id).with_context(|| format!("no bug has the number {id}; see docs/mutants.md"))
}

/// What to select so that the bug is put back.
fn mutant(row: &Row) -> anyhow::Result<&'static str> {
    if let Some(why) = row.inapplicable {
        bail!("{} cannot be put back: {why}", row.id);
    }
    if !switch::IS_LAID {
        bail!("this build holds no bugs: start it as `cargo xtask mutants`");
    }
    Ok(row.id)
}

fn load_matrix() -> anyhow::Result<Matrix> {
    let path = matrix_path();
    let text = fs::read_to_string(&path);
    let text = text.with_context(|| {
        format!("{} is missing: start this as `cargo xtask mutants`", path.display())
    })?;
    Matrix::parse(&text).with_context(|| format!("{} is no kill matrix", path.display()))
}

// From the top of the tree, where we are started: what we are built from is a copy of it.

fn matrix_path() -> PathBuf {
    PathBuf::from("crates/sim/lab/testdata/kills.json")
}

fn scenario_path(name: &str) -> PathBuf {
    Path::new("crates/sim/lab/testdata/scenarios").join(name)
}

fn page_path() -> PathBuf {
    PathBuf::from("docs/mutants.md")
}
