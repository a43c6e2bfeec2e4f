//! The `[allow]` and `egress` lists that observed calls need.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use synod_mesh::{EdgeKey, MeshEdge, effective_rules};

use super::{RuleReview, deciding_app};

/// Complete lists, only for the targets and services whose rules must change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleSuggestion {
    /// By `SERVICE` or `route.NAME`.
    pub allow: BTreeMap<String, SuggestedList>,
    /// By service.
    pub egress: BTreeMap<String, SuggestedList>,
    /// A line for each denied call that got no rule, with the reason.
    pub skipped: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SuggestedList {
    /// The entries that allow what is allowed now.
    pub current: Vec<String>,
    /// The new entries, each with the number of calls that needed it.
    pub added: BTreeMap<String, u64>,
}

impl RuleReview<'_> {
    /// Returns the lists that allow the `edges` that this app still denies.
    #[must_use]
    pub fn suggest(&self, edges: &[MeshEdge]) -> RuleSuggestion {
        let mut suggestion = RuleSuggestion::default();
        let targets = effective_rules(self.app);
        for MeshEdge { key, count, .. } in edges.iter().filter(|edge| self.still_denies(edge)) {
            let rule = match self.missing_rule(key) {
                Ok(rule) => rule,
                Err(reason) => {
                    suggestion.skip(key, reason);
                    continue;
                }
            };
            let (lists, name, current) = match key.target.split_once('/') {
                Some((_, target)) => {
                    let current = targets.get(target).map(|target| strings(&target.rules));
                    (&mut suggestion.allow, target, current.unwrap_or_default())
                }
                None => {
                    let service = key.caller.rsplit('/').next().unwrap_or_default();
                    let rules = self.app.mesh.as_ref().and_then(|mesh| mesh.egress.get(service));
                    // A service without a list may reach every remote host.
                    let current = rules.map_or_else(|| vec!["*".to_owned()], |it| strings(it));
                    (&mut suggestion.egress, service, current)
                }
            };
            let list = SuggestedList { current, added: BTreeMap::new() };
            *lists.entry(name.to_owned()).or_insert(list).added.entry(rule).or_default() += count;
        }
        suggestion
    }
}

impl RuleSuggestion {
    /// Notes a denied call whose rule belongs to the manifest of another app.
    pub fn skip_foreign(&mut self, key: &EdgeKey) {
        let app = deciding_app(key).unwrap_or_default();
        self.skip(key, &format!("`synod mesh suggest {app}` prints its rule"));
    }

    fn skip(&mut self, key: &EdgeKey, reason: &str) {
        let EdgeKey { caller, target, port, request, .. } = key;
        let call = format!("{caller} to {target}:{port} {request}");
        let call = synod_text::truncate(call.trim_end_matches([' ', ':']), 200);
        // A control character would end the comment or make it invalid.
        self.skipped.insert(format!("{call}: {reason}").escape_default().to_string());
    }
}

/// Formats the suggestion as TOML.
impl fmt::Display for RuleSuggestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut blocks = Vec::new();
        if !self.allow.is_empty() {
            let lists = self.allow.iter().map(|(target, list)| format!("{target} = {list}\n"));
            blocks.push(format!("[allow]\n{}", String::from_iter(lists)));
        }
        for (service, list) in &self.egress {
            blocks.push(format!("[service.{service}]\negress = {list}\n"));
        }
        if !self.skipped.is_empty() {
            blocks.push(self.skipped.iter().map(|line| format!("# skipped {line}\n")).collect());
        }
        f.write_str(&blocks.join("\n"))
    }
}

impl SuggestedList {
    #[must_use]
    pub fn entries(&self) -> Vec<String> {
        self.current.iter().chain(self.added.keys()).cloned().collect()
    }
}

/// Formats the list as a TOML array. A valid rule contains nothing that TOML or a manifest escapes.
impl fmt::Display for SuggestedList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "[")?;
        self.current.iter().try_for_each(|rule| writeln!(f, "  \"{rule}\","))?;
        for (rule, count) in &self.added {
            let calls = if *count == 1 { "call" } else { "calls" };
            writeln!(f, "  \"{rule}\",  # new, for {count} {calls}")?;
        }
        write!(f, "]")
    }
}

fn strings(rules: &[impl ToString]) -> Vec<String> {
    rules.iter().map(ToString::to_string).collect()
}
