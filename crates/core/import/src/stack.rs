//! Detects a directory's languages, build commands and programs from its package files.

mod cargo;
mod node;
mod others;
mod python;

use toml_edit::{DocumentMut, Item, TomlError};

use crate::command::RunCommand;
use crate::draft::DraftService;
use crate::project::Project;
use crate::{Error, path};

const PACKAGE_FILES: [&str; 7] = [
    "Cargo.toml",
    "Gemfile",
    "go.mod",
    "package.json",
    "pom.xml",
    "pyproject.toml",
    "requirements.txt",
];
/// Programs that appear in a Python project's commands but are not in its virtual environment.
const NOT_PYTHON: [&str; 14] = [
    "bun",
    "bundle",
    "caddy",
    "make",
    "memcached",
    "nginx",
    "node",
    "npm",
    "npx",
    "pnpm",
    "poetry",
    "redis-server",
    "uv",
    "yarn",
];

/// The build tool and programs of one language in a directory.
#[derive(Clone, Debug)]
pub(crate) struct LanguageStack {
    /// The package file's name.
    pub(crate) file: &'static str,
    /// The program that builds or installs.
    tool: &'static str,
    /// The command that installs packages; compilers do that by themselves.
    install: Option<String>,
    generated_dir: Option<&'static str>,
    executables: ExecutableLocation,
    pub(crate) programs: Vec<DetectedProgram>,
}

/// The location of the executables that a build provides.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ExecutableLocation {
    /// Found by `bundle exec`.
    Bundle,
    /// In the compiler's output directory.
    Compiled,
    /// In `node_modules/.bin`. Holds the names of the dependencies.
    NodeModules(Vec<String>),
    /// In `.venv/bin`.
    Venv,
}

/// A runnable program found in a package.
#[derive(Clone, Debug)]
pub(crate) struct DetectedProgram {
    pub(crate) name: Option<String>,
    /// The source directory.
    pub(crate) source_dir: String,
    /// The build step that runs after packages are installed.
    pub(crate) build: Option<String>,
    pub(crate) run: RunCommand,
    pub(crate) serving_mode: ServingMode,
    /// The reason for choosing this command; becomes a comment in the manifest.
    pub(crate) reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServingMode {
    /// gRPC, on a port that its sources choose.
    Grpc,
    /// HTTP, on a port that its sources choose.
    Http,
    NotDetected,
    /// HTTP on the instance's port, which the command passes or the framework reads.
    InstancePort,
}

pub(crate) fn is_package_file(name: &str) -> bool {
    PACKAGE_FILES.contains(&name)
}

impl LanguageStack {
    /// Detects the stacks in `dir`. Node comes last, because next to another language it usually
    /// only builds assets.
    pub(crate) fn detect_all(project: &dyn Project, dir: &str) -> Result<Vec<Self>, Error> {
        let stacks = [
            cargo::read(project, dir)?,
            python::read(project, dir)?,
            others::go(project, dir),
            others::maven(project, dir),
            others::ruby(project, dir),
            node::read(project, dir)?,
        ];
        Ok(stacks.into_iter().flatten().collect())
    }

    pub(crate) fn is_compiled(&self) -> bool {
        self.executables == ExecutableLocation::Compiled
    }

    /// Makes `service` run one of this stack's programs.
    pub(crate) fn configure(
        &self,
        program: &DetectedProgram,
        project: &dyn Project,
        service: &mut DraftService,
    ) {
        service.comment(&program.reason);
        service.run = Some(program.run.clone());
        Self::add_dependencies(std::slice::from_ref(self), project, service);
        if let Some(build) = &program.build {
            self.add_step(build, project, service);
        }
    }

    /// Adds package installation to the service's build, and points its command at the installed
    /// executables.
    pub(crate) fn add_dependencies(
        stacks: &[Self],
        project: &dyn Project,
        service: &mut DraftService,
    ) {
        let mut runs_installed_package = false;
        // Try Node first: it matches packages by name, whereas Python claims almost any program.
        for stack in stacks.iter().rev() {
            let Some(install) = &stack.install else { continue };
            stack.add_step(install, project, service);
            report_python_version(install, project, service);
            runs_installed_package = runs_installed_package
                || service.run.as_mut().is_some_and(|run| stack.executables.rewrite(run));
        }
        if !runs_installed_package {
            require_program(project, service);
        }
    }

    fn add_step(&self, step: &str, project: &dyn Project, service: &mut DraftService) {
        service.require_program(project, self.tool);
        service.generated_dir = self.generated_dir.or(service.generated_dir);
        service.add_build_step(step);
    }
}

impl ExecutableLocation {
    /// Points the command at the installed packages. Returns whether it runs one of their programs.
    fn rewrite(&self, run: &mut RunCommand) -> bool {
        match (self, run) {
            (Self::Bundle | Self::Compiled, _) => false,
            (Self::NodeModules(_), RunCommand::Shell(script)) => {
                script.insert_str(0, "PATH=$PWD/node_modules/.bin:$PATH; ");
                false
            }
            (Self::NodeModules(packages), RunCommand::Words(words)) => {
                let is_package = packages.contains(&words[0]);
                if is_package {
                    words[0].insert_str(0, "node_modules/.bin/");
                }
                is_package
            }
            (Self::Venv, RunCommand::Shell(script)) => {
                script.insert_str(0, ". .venv/bin/activate; ");
                false
            }
            (Self::Venv, RunCommand::Words(words)) => rewrite_for_venv(words),
        }
    }
}

fn rewrite_for_venv(words: &mut Vec<String>) -> bool {
    let program = words[0].as_str();
    if NOT_PYTHON.contains(&program) {
        return false;
    }
    if program.contains('/') || ["bash", "env", "sh"].contains(&program) {
        // A script looks for its `python` in `PATH`.
        let activate = ["sh", "-c", ". .venv/bin/activate; exec \"$0\" \"$@\""];
        words.splice(0..0, activate.map(str::to_owned));
    } else {
        words[0].insert_str(0, ".venv/bin/");
    }
    true
}

fn report_python_version(install: &str, project: &dyn Project, service: &mut DraftService) {
    let versions = project.text_in(&service.dir, ".python-version").unwrap_or_default();
    if let Some(version) = versions.lines().next().filter(|_| install.starts_with("python3 ")) {
        let problem = format!(".python-version asks for {version}, and `build` uses python3");
        service.add_issue(problem, "if that is another version, name the right one in `build`");
    }
}

/// Disables the service if its program should be in `PATH` but is not installed.
fn require_program(project: &dyn Project, service: &mut DraftService) {
    let program = service.run.as_ref().and_then(RunCommand::program).map(str::to_owned);
    let Some(program) = program.filter(|program| !program.contains(['/', '$'])) else { return };
    let found = service.require_program(project, &program);
    if let Some(run) = &mut service.run {
        run.texts_mut()[0] = found;
    }
}

/// Parses a TOML file in `dir`, if it exists.
fn read_toml(project: &dyn Project, dir: &str, name: &str) -> Result<Option<DocumentMut>, Error> {
    let Some(text) = project.text_in(dir, name) else { return Ok(None) };
    text.parse().map(Some).map_err(|error: TomlError| {
        let before = text.get(..error.span().map_or(0, |span| span.start)).unwrap_or_default();
        let (line, message) = (before.matches('\n').count() + 1, error.message().to_owned());
        Error::Malformed { file: path::join(dir, name), line, message }
    })
}

/// Returns the item at a key path.
fn item<'a>(document: &'a DocumentMut, keys: &[&str]) -> Option<&'a Item> {
    keys.iter().try_fold(document.as_item(), |item, key| item.get(key))
}
