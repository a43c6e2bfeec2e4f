//! What the package file of a directory says: how to build, and which programs there are.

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
/// Programs that stand in the commands of a Python project and are not among its packages.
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

/// One language's part of a directory.
#[derive(Clone, Debug)]
pub(crate) struct LanguageStack {
    /// The package file's name.
    pub(crate) file: &'static str,
    /// The program that builds or installs.
    tool: &'static str,
    /// The command that installs packages; compilers do that by themselves.
    install: Option<String>,
    generated: Option<&'static str>,
    executables: ExecutableLocation,
    pub(crate) programs: Vec<DetectedProgram>,
}

/// Where the commands are that the build provides.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ExecutableLocation {
    /// Where `bundle exec` finds them.
    Bundle,
    /// Where the compiler puts them.
    Compiled,
    /// In `node_modules/.bin`, of these packages.
    NodeModules(Vec<String>),
    /// In `.venv/bin`.
    Venv,
}

/// Something that can be started.
#[derive(Clone, Debug)]
pub(crate) struct DetectedProgram {
    pub(crate) name: Option<String>,
    /// The directory of its own sources.
    pub(crate) sources: String,
    /// What follows the installation of packages.
    pub(crate) build: Option<String>,
    pub(crate) run: RunCommand,
    pub(crate) serves: ServingMode,
    /// Why this command was chosen.
    pub(crate) reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServingMode {
    /// gRPC, on a port that its sources choose.
    Grpc,
    /// HTTP, on a port that its sources choose.
    Http,
    NotDetected,
    /// HTTP on the instance's port, as its command or framework has it.
    InstancePort,
}

pub(crate) fn is_package_file(name: &str) -> bool {
    PACKAGE_FILES.contains(&name)
}

impl LanguageStack {
    /// Node comes last: beside another language it is most often there for assets.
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

    /// Gives a service that has its command what the command needs: packages, and their programs.
    pub(crate) fn add_dependencies(
        stacks: &[Self],
        project: &dyn Project,
        service: &mut DraftService,
    ) {
        let mut is_found = false;
        // Node knows its packages by name, while Python takes any program for one of its own.
        for stack in stacks.iter().rev() {
            let Some(install) = &stack.install else { continue };
            stack.add_step(install, project, service);
            is_found =
                is_found || service.run.as_mut().is_some_and(|run| stack.executables.rewrite(run));
        }
        if !is_found {
            require_program(project, service);
        }
    }

    fn add_step(&self, step: &str, project: &dyn Project, service: &mut DraftService) {
        service.require(project, self.tool);
        service.generated = self.generated.or(service.generated);
        service.add_build_step(step);
    }
}

impl ExecutableLocation {
    /// Points the command at the installed packages. Says whether it runs one of their programs.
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

/// Leaves the service out if its program is to come from `PATH` and is not there.
fn require_program(project: &dyn Project, service: &mut DraftService) {
    let program = service.run.as_ref().and_then(RunCommand::program).map(str::to_owned);
    let Some(program) = program.filter(|program| !program.contains(['/', '$'])) else { return };
    let found = service.require(project, &program);
    if let Some(run) = &mut service.run {
        run.texts_mut()[0] = found;
    }
}

/// A TOML file of `dir`, if it is there.
fn read_toml(project: &dyn Project, dir: &str, name: &str) -> Result<Option<DocumentMut>, Error> {
    let Some(text) = project.text_in(dir, name) else { return Ok(None) };
    text.parse().map(Some).map_err(|error: TomlError| {
        let before = text.get(..error.span().map_or(0, |span| span.start)).unwrap_or_default();
        let (line, message) = (before.matches('\n').count() + 1, error.message().to_owned());
        Error::Malformed { file: path::join(dir, name), line, message }
    })
}

/// The item at a path of keys.
fn item<'a>(document: &'a DocumentMut, keys: &[&str]) -> Option<&'a Item> {
    keys.iter().try_fold(document.as_item(), |item, key| item.get(key))
}
