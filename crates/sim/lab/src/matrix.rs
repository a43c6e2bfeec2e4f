//! The kill matrix, which maps each known bug to a script that detects it.
//!
//! It is stored in `testdata/kills.json`, from which `docs/internals/mutants.md` is generated. CI replays
//! every pinned kill: it must fail with the bug and pass without.

use std::fmt::Write;

use serde::{Deserialize, Serialize};

use crate::catalogue::{self, BugTier, KnownBug};
use crate::{KillSource, MutantKill};

/// The latest search result for each bug.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct KillMatrix {
    pub kills: Vec<MutantKill>,
    pub survivors: Vec<SurvivingMutant>,
}

/// A mutant that no seed has detected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct SurvivingMutant {
    /// The bug's id.
    pub id: String,
    /// Number of seeds run, across all profiles.
    pub seeds_tried: u64,
}

impl KillMatrix {
    /// Parses the contents of `kills.json`.
    ///
    /// # Errors
    /// Fails if `text` is not a valid matrix.
    pub fn parse(text: &str) -> Result<Self, serde_json::Error> {
        serde_json::from_str(text)
    }

    /// Formats the matrix as JSON, with one line per bug in catalogue order.
    #[must_use]
    pub fn format(&self) -> String {
        let lines = |items: Vec<String>| {
            if items.is_empty() { "[]".into() } else { format!("[\n{}\n  ]", items.join(",\n")) }
        };
        let json = |item: &dyn erased::ToJson| format!("    {}", item.to_json());
        let kills = self.kills.iter().map(|kill| json(kill)).collect();
        let survivors = self.survivors.iter().map(|survivor| json(survivor)).collect();
        format!("{{\n  \"kills\": {},\n  \"survivors\": {}\n}}\n", lines(kills), lines(survivors))
    }

    #[must_use]
    pub fn find_kill(&self, id: &str) -> Option<&MutantKill> {
        self.kills.iter().find(|kill| kill.id == id)
    }

    /// Records a kill, replacing the bug's previous result.
    pub fn add_kill(&mut self, kill: MutantKill) {
        self.remove(&kill.id.clone());
        self.kills.push(kill);
        self.kills.sort_by_key(|kill| catalogue_index(&kill.id));
    }

    /// Records a survivor. Any earlier kill is dropped, because it applied to older code.
    pub fn add_survivor(&mut self, survivor: SurvivingMutant) {
        self.remove(&survivor.id.clone());
        self.survivors.push(survivor);
        self.survivors.sort_by_key(|survivor| catalogue_index(&survivor.id));
    }

    fn remove(&mut self, id: &str) {
        self.kills.retain(|kill| kill.id != id);
        self.survivors.retain(|survivor| survivor.id != id);
    }

    /// Renders `docs/internals/mutants.md`.
    #[must_use]
    pub fn to_markdown(&self) -> String {
        let mut page = String::from(PAGE_INTRO);
        self.write_counts(&mut page);
        page.push_str(TABLE_HEAD);
        for bug in catalogue::all().filter(|bug| bug.inapplicable.is_none()) {
            self.write_row(bug, &mut page);
        }
        page.push_str(INAPPLICABLE_HEAD);
        for bug in catalogue::all() {
            if let Some(reason) = bug.inapplicable {
                writeln!(page, "| {} | {} | {reason} | {} |", bug.id, bug.description, bug.source)
                    .expect("writing to a String cannot fail");
            }
        }
        page
    }

    fn write_counts(&self, page: &mut String) {
        for (tier, name) in [(BugTier::Easy, "E"), (BugTier::Medium, "M"), (BugTier::Hard, "H")] {
            let bugs =
                || catalogue::all().filter(|bug| bug.inapplicable.is_none() && bug.tier == tier);
            let killed = bugs().filter(|bug| self.find_kill(bug.id).is_some()).count();
            writeln!(page, "- {name}: {killed} of {} found.", bugs().count())
                .expect("writing to a String cannot fail");
        }
    }

    fn write_row(&self, bug: &KnownBug, page: &mut String) {
        write!(page, "| {} | {} | {} | ", bug.id, bug.tier.letter(), bug.description)
            .expect("writing to a String cannot fail");
        let survivor = self.survivors.iter().find(|survivor| survivor.id == bug.id);
        let cells = match (self.find_kill(bug.id), survivor) {
            (Some(kill), _) => {
                let script = match &kill.source {
                    KillSource::Scenario(name) => format!("scenario {name}"),
                    KillSource::Seed { profile, seed } => format!("{profile} {seed}"),
                };
                let size = kill.shrunk_size;
                format!(
                    "{} | {script} | {} | {} members, {} calls, {} faults, {} fates",
                    kill.seeds_tried,
                    kill.oracle,
                    size.members,
                    size.calls,
                    size.faults,
                    size.message_faults
                )
            }
            (None, Some(survivor)) => format!("{} | not found | | ", survivor.seeds_tried),
            (None, None) => "| not searched | | ".into(),
        };
        writeln!(page, "{cells} | {} | {} |", bug.oracles, bug.source)
            .expect("writing to a String cannot fail");
    }
}

fn catalogue_index(id: &str) -> usize {
    catalogue::all().position(|bug| bug.id == id).unwrap_or(usize::MAX)
}

/// Type-erased serialization, so that one closure can format both kills and survivors.
mod erased {
    pub(super) trait ToJson {
        fn to_json(&self) -> String;
    }

    impl<T: serde::Serialize> ToJson for T {
        fn to_json(&self) -> String {
            serde_json::to_string(self).expect("matrix entries serialize to JSON")
        }
    }
}

const PAGE_INTRO: &str = "\
# Known bugs, and the seeds that find them

This catalogue measures the simulator against real bugs from consensus software, coordination stores
and their storage. A special build, which is never released, injects each bug that applies to Synod,
one at a time. The search then runs seeds until one fails with the bug, and checks that the same seed
passes without it.

- Add one: [a small file](extending.md#adding-a-known-bug) in `crates/sim/lab/overlays`, then `cargo xtask
  mutants hunt R64` with its id.
- Search again: `cargo xtask mutants`; `cargo xtask mutants hunt R10 R11` for some, and with `--stale`
  for those whose kill no longer reproduces because the code has changed.
- Replay every kill below, with and without the bug: `cargo xtask mutants replay`. `cargo xtask
  verify` does that.
- Draw the failure that a bug causes: `cargo xtask mutants draw R10`, with `--html FILE` as a page.
- This page is generated from `crates/sim/lab/testdata/kills.json`.

*Tier*: E must be found within 200 seeds of a profile, M within 2,000, H within 20,000 or by a
scenario written for it. *Tried*: seeds until the first that fails, over all profiles. *Left*: the
size of the failing script after shrinking; fates are messages whose loss or delay matters.
*Expected* oracles: D state digests, E durability before sending, I invariants, L linearizability
and the serial oracle, V progress, W watches. The oracle `panic` is an assertion in the code under
test: it counts, but it is not an independent check.

";

const TABLE_HEAD: &str = "
## Bugs that can be injected

| Bug | Tier | What is wrong | Tried | Found by | Oracle | Left | Expected | Source |
|---|---|---|---|---|---|---|---|---|
";

const INAPPLICABLE_HEAD: &str = "
## Bugs that do not apply to Synod

| Bug | What is wrong | Reason | Source |
|---|---|---|---|
";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Profile, ScriptSize};

    fn kill(id: &str, seed: u64) -> MutantKill {
        MutantKill {
            id: id.into(),
            source: KillSource::Seed { profile: Profile::Disk, seed },
            oracle: "durability".into(),
            message: "n2 voted too early".into(),
            seeds_tried: 7,
            shrunk_size: ScriptSize { members: 3, calls: 0, faults: 1, message_faults: 2 },
        }
    }

    #[test]
    fn round_trips_in_catalogue_order() {
        let mut matrix = KillMatrix::default();
        assert_eq!(KillMatrix::parse(&matrix.format()).expect("formatted text parses"), matrix);
        matrix.add_kill(kill("R11", 3));
        matrix.add_kill(kill("R2", 4));
        matrix.add_survivor(SurvivingMutant { id: "R60".into(), seeds_tried: 80_000 });
        assert_eq!(KillMatrix::parse(&matrix.format()).expect("formatted text parses"), matrix);
        let ids: Vec<&str> = matrix.kills.iter().map(|kill| kill.id.as_str()).collect();
        assert_eq!(ids, ["R2", "R11"]);
    }

    #[test]
    fn new_result_replaces_old() {
        let mut matrix = KillMatrix::default();
        matrix.add_kill(kill("R11", 3));
        matrix.add_survivor(SurvivingMutant { id: "R11".into(), seeds_tried: 100 });
        assert_eq!((matrix.kills.len(), matrix.survivors.len()), (0, 1));
        matrix.add_kill(kill("R11", 5));
        assert_eq!((matrix.kills.len(), matrix.survivors.len()), (1, 0));
    }

    #[test]
    fn page_lists_every_bug_once() {
        let mut matrix = KillMatrix::default();
        matrix.add_kill(kill("R11", 3));
        let page = matrix.to_markdown();
        for bug in catalogue::all() {
            let lines = page.lines().filter(|line| line.starts_with(&format!("| {} |", bug.id)));
            assert_eq!(lines.count(), 1, "{}", bug.id);
        }
        assert!(
            page.contains("| 7 | disk 3 | durability | 3 members, 0 calls, 1 faults, 2 fates |")
        );
    }
}
