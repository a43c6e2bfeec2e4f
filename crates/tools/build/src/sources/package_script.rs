//! What `npm start` and the like come to.

use std::fs;
use std::path::Path;

/// The command in `package.json` that a package manager runs for these arguments, if it is one.
pub(super) fn script(dir: &Path, tool: &str, arguments: &[String]) -> Option<String> {
    if !["bun", "npm", "pnpm", "yarn"].contains(&tool) {
        return None;
    }
    let mut words = arguments.iter().filter(|word| !word.starts_with('-')).map(String::as_str);
    let name = match words.next()? {
        "run" | "run-script" => words.next()?,
        name => name,
    };
    let text = fs::read(dir.join("package.json")).ok()?;
    let package: serde_json::Value = serde_json::from_slice(&text).ok()?;
    let command = package["scripts"][name].as_str();
    command.or((name == "start").then_some("node server.js")).map(str::to_owned)
}
