//! `package.json`, with its workspaces.

use std::collections::BTreeSet;

use serde_json::Value;
use synod_yaml::YamlNode;

use super::{DetectedProgram, ExecutableLocation, LanguageStack, ServingMode};
use crate::command::{INSTANCE_PORT, RunCommand, escape_references, shell_quote};
use crate::project::Project;
use crate::{Error, path};

const FILE: &str = "package.json";
/// Each lock file, with its package manager and install command.
const MANAGERS: [(&str, &str, &str); 5] = [
    ("pnpm-lock.yaml", "pnpm", "pnpm install"),
    ("yarn.lock", "yarn", "yarn install"),
    ("bun.lock", "bun", "bun install"),
    ("bun.lockb", "bun", "bun install"),
    ("package-lock.json", "npm", "npm ci"),
];
const FRAMEWORKS: [&str; 7] =
    ["@hapi/hapi", "@nestjs/core", "express", "fastify", "hono", "koa", "restify"];
/// Commands that read `PORT`.
const PORT_ENV_COMMANDS: [&str; 6] =
    ["next", "nuxi", "nuxt", "react-scripts", "remix-serve", "serve"];
/// Development servers, which take `--port` and need no build.
const DEV_SERVERS: [&str; 6] =
    ["astro", "ng", "parcel", "vite", "vue-cli-service", "webpack-dev-server"];

pub(super) fn read(project: &dyn Project, dir: &str) -> Result<Option<LanguageStack>, Error> {
    let Some(package) = package(project, dir)? else { return Ok(None) };
    let locked = MANAGERS.into_iter().find(|(lock, ..)| project.has_in(dir, lock));
    let named = package["packageManager"].as_str().and_then(|name| name.split('@').next());
    let named = MANAGERS.into_iter().find(|(_, tool, _)| Some(*tool) == named && *tool != "npm");
    let (_, tool, install) = locked.or(named).unwrap_or(("", "npm", "npm install"));
    let members = workspaces(project, dir, &package);
    let mut programs = Vec::new();
    for member in &members {
        let Some(package) = self::package(project, member)? else { continue };
        let runner =
            ScriptRunner { tool, member: Some(path::relative(dir, member)), source_dir: member };
        // Skip libraries: their `dev` script only compiles them.
        let is_app = |program: &DetectedProgram| {
            program.serving_mode != ServingMode::NotDetected
                || package["scripts"]["start"].is_string()
        };
        programs.extend(script_program(&package, &runner).filter(is_app));
    }
    if programs.is_empty() {
        let runner = ScriptRunner { tool, member: None, source_dir: dir };
        programs.extend(
            script_program(&package, &runner).or_else(|| main_file_program(project, dir, &package)),
        );
    }
    let tables = ["dependencies", "devDependencies"].map(|key| package[key].as_object());
    let packages: Vec<String> =
        tables.into_iter().flatten().flat_map(|table| table.keys().cloned()).collect();
    Ok(Some(LanguageStack {
        file: FILE,
        tool,
        install: (!packages.is_empty() || !members.is_empty()).then(|| install.to_owned()),
        generated_dir: Some("node_modules"),
        executables: ExecutableLocation::NodeModules(packages),
        programs,
    }))
}

/// The package manager and directory with which a package's scripts run.
struct ScriptRunner<'a> {
    tool: &'static str,
    /// The package's path relative to the workspace root.
    member: Option<String>,
    source_dir: &'a str,
}

impl ScriptRunner<'_> {
    fn words<'a>(&'a self, script: &'a str) -> impl Iterator<Item = &'a str> {
        let flag = match self.tool {
            "npm" => "--prefix",
            "pnpm" => "--dir",
            _ => "--cwd",
        };
        let member = self.member.iter().flat_map(move |member| [flag, member]);
        [self.tool].into_iter().chain(member).chain(["run", script])
    }
}

fn package(project: &dyn Project, dir: &str) -> Result<Option<Value>, Error> {
    let Some(text) = project.text_in(dir, FILE) else { return Ok(None) };
    serde_json::from_str(&text).map(Some).map_err(|error| {
        let (file, line) = (path::join(dir, FILE), error.line());
        Error::Malformed { file, line, message: format!("not JSON: {error}") }
    })
}

fn workspaces(project: &dyn Project, dir: &str, package: &Value) -> Vec<String> {
    let listed = package["workspaces"].as_array().or(package["workspaces"]["packages"].as_array());
    let pnpm =
        project.text_in(dir, "pnpm-workspace.yaml").and_then(|text| YamlNode::parse(&text).ok());
    let pnpm_patterns =
        pnpm.iter().flat_map(|file| file.get_items("packages")).filter_map(YamlNode::text);
    let patterns = listed.into_iter().flatten().filter_map(Value::as_str).chain(pnpm_patterns);
    let (excluded, included): (Vec<&str>, Vec<&str>) =
        patterns.partition(|pattern| pattern.starts_with('!'));
    let matching = |patterns: Vec<&str>| -> BTreeSet<String> {
        patterns
            .iter()
            .flat_map(|pattern| project.glob_dirs(dir, pattern.trim_start_matches('!')))
            .collect()
    };
    matching(included)
        .difference(&matching(excluded))
        .filter(|member| *member != dir)
        .cloned()
        .collect()
}

/// Returns the program of the `start` script, or else of a development script.
fn script_program(package: &Value, runner: &ScriptRunner) -> Option<DetectedProgram> {
    let script = |name: &'static str| Some((name, package["scripts"][name].as_str()?));
    let (name, line) = ["start", "dev", "serve"].into_iter().find_map(script)?;
    let last = line.rsplit("&&").next().unwrap_or(line);
    let program = last.split_whitespace().find(|word| !word.contains('=')).unwrap_or_default();
    let mut words: Vec<String> = runner.words(name).map(escape_references).collect();
    let has_port = line.contains(" -p ") || line.contains("--port");
    let takes_port =
        DEV_SERVERS.contains(&program) || (has_port && PORT_ENV_COMMANDS.contains(&program));
    if takes_port {
        words.extend((runner.tool == "npm").then(|| "--".to_owned()));
        words.extend(["--port".to_owned(), INSTANCE_PORT.to_owned()]);
    }
    let uses_instance_port = takes_port
        || PORT_ENV_COMMANDS.contains(&program)
        || line.contains("$PORT")
        || line.ends_with(" next start");
    let builds_itself = DEV_SERVERS.contains(&program) || program == "react-scripts";
    let needs_build = name == "start" && !builds_itself && script("build").is_some();
    Some(DetectedProgram {
        name: None,
        source_dir: runner.source_dir.to_owned(),
        build: needs_build
            .then(|| runner.words("build").map(shell_quote).collect::<Vec<_>>().join(" ")),
        run: RunCommand::Words(words),
        serving_mode: if uses_instance_port {
            ServingMode::InstancePort
        } else {
            serving_mode(package)
        },
        reason: format!("The script `{name}` of {}: {line}", path::join(runner.source_dir, FILE)),
    })
}

fn main_file_program(project: &dyn Project, dir: &str, package: &Value) -> Option<DetectedProgram> {
    let usual = ["server.js", "app.js", "index.js"];
    let mut files = package["main"].as_str().into_iter().chain(usual);
    let file = files.find(|file| project.has_in(dir, file))?;
    Some(DetectedProgram {
        name: None,
        source_dir: dir.to_owned(),
        build: None,
        run: RunCommand::Words(vec!["node".to_owned(), escape_references(file)]),
        serving_mode: serving_mode(package),
        reason: format!("{FILE} has no script `start`, so Node runs {file}."),
    })
}

fn serving_mode(package: &Value) -> ServingMode {
    let has = |name: &str| package["dependencies"].get(name).is_some();
    if FRAMEWORKS.into_iter().any(has) { ServingMode::Http } else { ServingMode::NotDetected }
}
