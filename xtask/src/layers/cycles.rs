//! Finds import cycles between the top-level modules of a crate.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;

use super::imports::{self, ModuleImport};

/// Returns one message per cycle, with paths relative to `workspace_root`.
///
/// Every module that is part of a cycle appears in at least one message.
pub(super) fn check(workspace_root: &Path, crate_root: &Path) -> anyhow::Result<Vec<String>> {
    let imports = imports::read(crate_root)?;
    let mut modules: BTreeSet<_> = imports.iter().map(|import| &import.from).collect();
    let mut messages = Vec::new();
    while let Some(module) = modules.pop_first() {
        if let Some(cycle) = shortest_cycle(&imports, module) {
            modules.retain(|module| cycle.iter().all(|import| import.from != **module));
            messages.push(describe(&cycle, workspace_root));
        }
    }
    Ok(messages)
}

/// Searches breadth-first for a chain of imports from `start` back to `start`.
fn shortest_cycle<'a>(imports: &'a [ModuleImport], start: &str) -> Option<Vec<&'a ModuleImport>> {
    let mut visited = BTreeSet::new();
    let mut queue = VecDeque::from([(start, Vec::new())]);
    while let Some((module, chain)) = queue.pop_front() {
        for import in imports.iter().filter(|it| it.from == module && visited.insert(&it.to)) {
            let chain = [chain.as_slice(), &[import]].concat();
            if import.to == start {
                return Some(chain);
            }
            queue.push_back((&import.to, chain));
        }
    }
    None
}

fn describe(cycle: &[&ModuleImport], workspace_root: &Path) -> String {
    let modules: Vec<_> = cycle.iter().map(|import| import.from.as_str()).collect();
    let mut message = format!(
        "import cycle {} -> {}; move the shared items to a module that imports none of these",
        modules.join(" -> "),
        modules[0]
    );
    for ModuleImport { from, item, file, line, .. } in cycle {
        let file = file.strip_prefix(workspace_root).unwrap_or(file).display();
        message += &format!("\n  {file}:{line}: {from} uses crate::{item}");
    }
    message
}

#[cfg(test)]
mod tests;
