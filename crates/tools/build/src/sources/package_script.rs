//! Resolves `package.json` scripts, such as `npm start`.

use std::fs;
use std::path::Path;

/// Returns the script that `tool` runs for these arguments, if it is a package manager.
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
