//! Parses the layer list in `docs/internals/layers.md`.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};

const FENCE: &str = "```layers";

/// The dependency rules. Crates are identified by location: `<floor>/<folder>`.
#[derive(Debug, Default)]
pub(crate) struct LayerRules {
    /// Lowest first.
    floors: Vec<String>,
    /// The permitted edges within a floor.
    pub(crate) edges: BTreeSet<(String, String)>,
    /// The consensus and store crates ("replicated cores"), which must be `no_std` so that they
    /// cannot do I/O.
    pub(crate) no_std: BTreeSet<String>,
    /// The only third-party packages that replicated cores may use.
    pub(crate) no_std_dependencies: BTreeSet<String>,
    /// The crates that may have their own lint table, and so may allow unsafe code.
    pub(crate) may_be_unsafe: BTreeSet<String>,
    /// The crates that only tests, benchmarks and examples may use.
    pub(crate) dev_only: BTreeSet<String>,
    /// Libraries below this floor may not depend on clap.
    pub(crate) lowest_clap_floor: Option<String>,
}

impl LayerRules {
    /// Parses the document's single `layers` code block.
    pub(crate) fn parse(document: &str) -> anyhow::Result<Self> {
        let mut blocks = document.split(FENCE).skip(1);
        let block = blocks.next().context("there is no block fenced as ```layers")?;
        ensure!(blocks.next().is_none(), "there are several blocks fenced as ```layers");
        let (block, _) = block.split_once("\n```").context("the ```layers block has no end")?;
        let mut rules = Self::default();
        let lines = block.lines().map(|line| line.split_once('#').map_or(line, |(rule, _)| rule));
        for line in lines.map(str::trim).filter(|line| !line.is_empty()) {
            rules.parse_line(line).with_context(|| format!("line `{line}` of the layers block"))?;
        }
        Ok(rules)
    }

    /// Returns the index of `floor`, lowest first, or `None` if it is not listed.
    pub(crate) fn height(&self, floor: &str) -> Option<usize> {
        self.floors.iter().position(|listed| listed == floor)
    }

    fn parse_line(&mut self, line: &str) -> anyhow::Result<()> {
        let (keyword, values) =
            line.split_once(' ').context("expected a keyword and its values")?;
        if keyword == "edge" {
            return self.parse_edges(values);
        }
        for value in values.split_whitespace() {
            let is_new = match keyword {
                "clap-from" => {
                    ensure!(self.height(value).is_some(), "{value} is not a listed floor");
                    self.lowest_clap_floor.replace(value.to_owned()).is_none()
                }
                "dev-only" => self.dev_only.insert(value.to_owned()),
                "floor" => {
                    let is_new = self.height(value).is_none();
                    self.floors.push(value.to_owned());
                    is_new
                }
                "no-std" => self.no_std.insert(value.to_owned()),
                "no-std-dependency" => self.no_std_dependencies.insert(value.to_owned()),
                "unsafe" => self.may_be_unsafe.insert(value.to_owned()),
                _ => bail!(
                    "expected clap-from, dev-only, edge, floor, no-std, no-std-dependency or unsafe"
                ),
            };
            ensure!(is_new, "{value} is listed twice");
        }
        Ok(())
    }

    /// Parses `floor/crate -> a b`, where `a` and `b` are crates on the same floor.
    fn parse_edges(&mut self, text: &str) -> anyhow::Result<()> {
        let (from, targets) = text.split_once(" -> ").context("expected `from -> to`")?;
        let from = from.trim();
        let (floor, _) = from.split_once('/').context("expected `floor/crate` before `->`")?;
        for to in targets.split_whitespace() {
            let has_floor =
                to.split_once('/').is_some_and(|(first, _)| self.height(first).is_some());
            ensure!(!has_floor, "only edges within one floor are listed; omit the floor of {to}");
            let is_new = self.edges.insert((from.to_owned(), format!("{floor}/{to}")));
            ensure!(is_new, "{to} is listed twice");
        }
        Ok(())
    }
}
