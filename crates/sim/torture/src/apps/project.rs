//! Writes a test project's manifest and the source of its built service.

use std::fmt;
use std::fs;
use std::path::Path;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::containers;
use super::program::{JOURNAL_ENV, SUBCOMMAND};
use super::step::{AppComponent, ProjectId};

/// The test program's name on the `PATH`.
pub(super) const PROGRAM: &str = "torture-program";
pub(super) const SOURCE_FILE: &str = "api.source";
pub(super) const BUILD_OUTPUT_FILE: &str = "api.built";

/// A component's version, which each save increments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ComponentVersion {
    pub(super) number: u32,
    pub(super) is_broken: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ManifestKind {
    Containers,
    Processes,
    /// For Synod's first release, which has no `data` key.
    ProcessesWithoutData,
}

/// Atomically writes the files that changed, as an editor would.
pub(super) fn save(
    dir: &Path,
    project: ProjectId,
    version: impl Fn(AppComponent) -> ComponentVersion,
    kind: ManifestKind,
) -> anyhow::Result<()> {
    let command_for =
        |component: AppComponent| format!("{PROGRAM} {SUBCOMMAND} {project:?} {component:?}");
    let [api, build, db, migrate, web] = [
        AppComponent::Api,
        AppComponent::Build,
        AppComponent::Db,
        AppComponent::Migrate,
        AppComponent::Web,
    ]
    .map(command_for);
    let container_keys = |volumes| containers::manifest_keys(PROGRAM, JOURNAL_ENV, volumes);
    let (data, container) = match kind {
        ManifestKind::Containers => (container_keys("volumes.db = \"/data\""), container_keys("")),
        ManifestKind::Processes => ("data = \"data\"".to_owned(), String::new()),
        ManifestKind::ProcessesWithoutData => Default::default(),
    };
    let (web, port) = (format!("{web} {}", version(AppComponent::Web)), 4000 + project as u16);
    let web = if kind == ManifestKind::Containers {
        format!("run = \"{web}\"\nports.http = {{ port = 80, publish = {port} }}")
    } else {
        format!("run = [\"sh\", \"-c\", \"{web}; exit $?\"]\nports.http = {port}")
    };
    let backoff = "restart.backoff = \"200ms..800ms\"";
    let manifest = format!(
        r#"app = "{project}"

[service.api]
build = "{build} {SOURCE_FILE}"
run = "{api} {BUILD_OUTPUT_FILE}"
ports.http = "auto"
{backoff}

[service.db]
run = "{db} {}"
ports.sql = {{ proto = "tcp" }}
{data}
{backoff}

[service.migrate]
kind = "task"
run = "{migrate} {}"
{container}
{backoff}

[service.web]
{web}
{container}
needs = ["migrate"]
{backoff}
"#,
        version(AppComponent::Db),
        version(AppComponent::Migrate),
    );
    fs::create_dir_all(dir)?;
    let files = [
        (".gitignore", format!("{BUILD_OUTPUT_FILE}\ndata\n")),
        (SOURCE_FILE, version(AppComponent::Api).to_string()),
        ("app.toml", manifest),
    ];
    for (name, text) in files {
        if fs::read_to_string(dir.join(name)).ok().as_ref() != Some(&text) {
            fs::write(dir.join(".draft"), text)?;
            fs::rename(dir.join(".draft"), dir.join(name))?;
        }
    }
    Ok(())
}

impl fmt::Display for ComponentVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}{}", self.number, if self.is_broken { "-broken" } else { "" })
    }
}

impl FromStr for ComponentVersion {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = text.trim_start_matches('v').trim_end_matches("-broken").parse()?;
        Ok(Self { number, is_broken: text.ends_with("-broken") })
    }
}
