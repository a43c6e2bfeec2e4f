//! `pyproject.toml` and `requirements.txt`. Packages go into `.venv`, beside the sources.

use std::sync::LazyLock;

use regex_lite::Regex;
use toml_edit::{DocumentMut, Item};

use super::{DetectedProgram, ExecutableLocation, LanguageStack, ServingMode, item, read_toml};
use crate::command::{INSTANCE_PORT, RunCommand, escape_references, regex, shell_quote};
use crate::project::{Project, ProjectSource};
use crate::{Error, path};

const PYPROJECT: &str = "pyproject.toml";
const REQUIREMENTS: &str = "requirements.txt";

static APPLICATION: LazyLock<Regex> = LazyLock::new(|| {
    regex(r"(?m)^(\w+)\s*(?::[^=\n]*)?=\s*(?:\w+\.)?(FastAPI|Flask|Litestar|Quart|Starlette)\(")
});

/// A command, its serving mode, and the reason for choosing it.
type PythonEntryPoint = (RunCommand, ServingMode, String);

pub(super) fn read(project: &dyn Project, dir: &str) -> Result<Option<LanguageStack>, Error> {
    let pyproject = read_toml(project, dir, PYPROJECT)?.filter(describes_package);
    let file = match pyproject {
        Some(_) => PYPROJECT,
        None if project.has_in(dir, REQUIREMENTS) => REQUIREMENTS,
        None => return Ok(None),
    };
    let (tool, install) = install_command(project, dir, pyproject.as_ref());
    let program = |(run, serving_mode, reason): PythonEntryPoint| {
        let build = lacks_uvicorn(project, dir, &run).then(|| match tool {
            "uv" => "uv pip install uvicorn".to_owned(),
            _ => ".venv/bin/pip install uvicorn".to_owned(),
        });
        DetectedProgram { name: None, source_dir: dir.to_owned(), build, run, serving_mode, reason }
    };
    let found = django_entry_point(project, dir)
        .or_else(|| project.sources(dir).iter().find_map(|source| web_app_entry_point(dir, source)))
        .or_else(|| script_entry_point(pyproject.as_ref()?))
        .or_else(|| main_file_entry_point(project, dir));
    Ok(Some(LanguageStack {
        file,
        tool,
        install: Some(install),
        generated_dir: Some(".venv"),
        executables: ExecutableLocation::Venv,
        programs: found.map(program).into_iter().collect(),
    }))
}

/// Returns whether the file defines a package. Many projects use it only for linter settings.
fn describes_package(pyproject: &DocumentMut) -> bool {
    item(pyproject, &["project"]).or(item(pyproject, &["tool", "poetry"])).is_some()
}

fn install_command(
    project: &dyn Project,
    dir: &str,
    pyproject: Option<&DocumentMut>,
) -> (&'static str, String) {
    let is_locked_by = |tool: &str| project.has_in(dir, &format!("{tool}.lock"));
    if is_locked_by("uv") {
        return ("uv", "uv sync".to_owned());
    }
    if is_locked_by("poetry") {
        return ("poetry", "python3 -m venv .venv && poetry install".to_owned());
    }
    let arguments = match pyproject {
        Some(pyproject)
            if !project.has_in(dir, REQUIREMENTS) || script_entry_point(pyproject).is_some() =>
        {
            pip_arguments(pyproject)
        }
        _ => format!("-r {REQUIREMENTS}"),
    };
    ("python3", format!("python3 -m venv .venv && .venv/bin/pip install {arguments}"))
}

/// Returns the arguments of `pip install`: the project itself if it is buildable, or else its
/// dependencies.
fn pip_arguments(pyproject: &DocumentMut) -> String {
    let listed = item(pyproject, &["project", "dependencies"]).and_then(Item::as_array);
    let is_package =
        pyproject.contains_key("build-system") || script_entry_point(pyproject).is_some();
    match listed.filter(|listed| !is_package && !listed.is_empty()) {
        None => "-e .".to_owned(),
        Some(listed) => listed
            .iter()
            .filter_map(|name| name.as_str())
            .map(shell_quote)
            .collect::<Vec<_>>()
            .join(" "),
    }
}

fn lacks_uvicorn(project: &dyn Project, dir: &str, run: &RunCommand) -> bool {
    let mut lists = [PYPROJECT, REQUIREMENTS].into_iter().filter_map(|f| project.text_in(dir, f));
    let includes_uvicorn = |text: String| text.contains("uvicorn") || text.contains("[standard");
    run.program() == Some("uvicorn") && !lists.any(includes_uvicorn)
}

fn django_entry_point(project: &dyn Project, dir: &str) -> Option<PythonEntryPoint> {
    let file = ["manage.py", "src/manage.py"].into_iter().find(|file| project.has_in(dir, file))?;
    let run = RunCommand::from_plain(&format!("python {file} runserver 127.0.0.1:{INSTANCE_PORT}"));
    let reason = "Django's development server. In production run gunicorn or uvicorn.".to_owned();
    Some((run, ServingMode::InstancePort, reason))
}

/// Returns the server command for a module that defines a web application.
fn web_app_entry_point(
    dir: &str,
    ProjectSource { path, text }: &ProjectSource,
) -> Option<PythonEntryPoint> {
    let module = escape_references(&path::relative(dir, path.strip_suffix(".py")?));
    let module = module.trim_start_matches("./").trim_end_matches("/__init__");
    let (object, framework) = match APPLICATION.captures(text) {
        Some(found) => (format!(":{}", &found[1]), found.get(2)?.as_str()),
        None if text.contains("def create_app(") && text.contains("Flask(") => {
            (String::new(), "Flask")
        }
        None => return None,
    };
    let dotted = |module: &str| module.replace('/', ".") + &object;
    let words = match (framework, module.strip_prefix("src/")) {
        ("Flask", _) => format!("flask --app {module}{object} run"),
        (_, None) => format!("uvicorn {}", dotted(module)),
        (_, Some(module)) => format!("uvicorn --app-dir src {}", dotted(module)),
    };
    let run = RunCommand::from_plain(&format!("{words} --port {INSTANCE_PORT}"));
    Some((run, ServingMode::InstancePort, format!("{path} has a {framework} application.")))
}

fn script_entry_point(pyproject: &DocumentMut) -> Option<PythonEntryPoint> {
    let scripts = item(pyproject, &["project", "scripts"]);
    let scripts = scripts.or(item(pyproject, &["tool", "poetry", "scripts"]))?;
    let (name, _) = scripts.as_table_like()?.iter().next()?;
    let reason = format!("The first script of {PYPROJECT}.");
    Some((RunCommand::Words(vec![escape_references(name)]), ServingMode::NotDetected, reason))
}

fn main_file_entry_point(project: &dyn Project, dir: &str) -> Option<PythonEntryPoint> {
    let usual = ["main.py", "app.py", "server.py", "worker.py", "bot.py"];
    let file = usual.into_iter().find(|file| project.has_in(dir, file))?;
    Some((
        RunCommand::from_plain(&format!("python {file}")),
        ServingMode::NotDetected,
        format!("Python runs {file}."),
    ))
}
