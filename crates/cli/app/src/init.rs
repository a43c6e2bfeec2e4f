//! `synod init`: generates a manifest.

mod project_dir;

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use synod_cli_session::CliSession;
use synod_cli_session::compose_file::{self, LocalCompose};
use synod_client::manifest::NAME;
use synod_compose::ConvertOptions;
use synod_import::{Error, ImportedManifest};
use synod_manifest::ManifestOptions;
use synod_operation::{Failure, FailureKind};
use synod_term::{Exit, Terminal, Tone};

use project_dir::ProjectDir;

const EXAMPLE_FILES: [(&str, &str); 3] = [
    ("api/main.py", include_str!("../../../../examples/hello/api/main.py")),
    ("web/main.py", include_str!("../../../../examples/hello/web/main.py")),
    (NAME, include_str!("../../../../examples/hello/app.toml")),
];

/// Write a manifest for a new or existing project.
///
/// Reads a compose file, else a Procfile, else package files (package.json, pyproject.toml,
/// requirements.txt, Cargo.toml, go.mod, pom.xml, Gemfile), and writes app.toml beside them.
/// Comments explain the choices. Settings that could not be imported are listed with a remedy, and
/// marked TODO in the file. Nothing is run, and no other file is changed.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// The project's directory
    #[arg(value_name = "DIR", default_value = ".")]
    dir: PathBuf,

    /// Write a small app of two Python services instead, which needs no packages
    #[arg(long, conflicts_with_all = ["from", "print"])]
    example: bool,

    /// Keep a compose file's services as containers, as `synod up compose.yaml` runs them
    #[arg(long, conflicts_with = "example")]
    containers: bool,

    /// Read this compose file, Procfile or package file
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,

    /// Print the manifest, and write nothing
    #[arg(long)]
    print: bool,

    /// Overwrite existing files
    #[arg(long, conflicts_with = "print")]
    force: bool,
}

pub fn run(session: &CliSession, args: &InitArgs) -> Result<Exit> {
    let terminal = &session.terminal;
    if args.example {
        write_files(args, &EXAMPLE_FILES)?;
        terminal.info("wrote app.toml, api/main.py and web/main.py");
        terminal.info(&format!("next: {}", up_command(&args.dir)));
        return Ok(Exit::Success);
    }
    if args.containers {
        return write_containers(terminal, args);
    }
    let import = import(args)?;
    write_manifest(terminal, args, &import.manifest, &import.source)?;
    print_report(terminal, args, &import);
    if import.services.is_empty() {
        let message = "no service can run yet; complete the commented-out services in the manifest";
        return Err(Failure::new(FailureKind::Failed, message).into());
    }
    validate(terminal, &args.dir, &import.manifest)?;
    if !args.print {
        suggest_gitignore(terminal, &args.dir, &import);
        terminal.info(&format!("next: read {NAME}, then {}", up_command(&args.dir)));
    }
    Ok(Exit::Success)
}

fn write_containers(terminal: &Terminal, args: &InitArgs) -> Result<Exit> {
    let directory = ProjectDir::open(&args.dir)?;
    let from = args.from.as_deref().map(|file| directory.relative_path(file)).transpose()?;
    let file = from.as_deref().or(compose_file::find_in(&args.dir)).ok_or_else(|| {
        Failure::new(FailureKind::NotFound, "found no compose file; name one with --from")
    })?;
    let options = ConvertOptions { profiles: None, keeps_inactive_profiles: true };
    let manifest = LocalCompose::open_in(&args.dir, file)?.convert(options, terminal)?;
    write_manifest(terminal, args, &manifest.text, file)?;
    terminal.info(&format!("services: {}", manifest.services.join(", ")));
    if !manifest.copied_variables.is_empty() {
        let names = Vec::from_iter(manifest.copied_variables).join(", ");
        terminal.error(&format!(
            "the manifest holds the current values of {names}; check them before you share it"
        ));
    }
    validate(terminal, &args.dir, &manifest.text)?;
    if manifest.issues.iter().any(|issue| issue.is_refusal) {
        let message = "some services would run wrongly; resolve each TODO in the manifest";
        return Err(Failure::new(FailureKind::Failed, message).into());
    }
    if !args.print {
        terminal.info(&format!("next: read {NAME}, then {}", up_command(&args.dir)));
    }
    Ok(Exit::Success)
}

fn write_manifest(terminal: &Terminal, args: &InitArgs, text: &str, source: &str) -> Result<()> {
    if args.print {
        return Ok(terminal.print(text.trim_end())?);
    }
    write_files(args, &[(NAME, text)])?;
    terminal.info(&format!("wrote {NAME} from {source}"));
    Ok(())
}

fn import(args: &InitArgs) -> Result<ImportedManifest> {
    let directory = ProjectDir::open(&args.dir)?;
    let from = args.from.as_deref().map(|file| directory.relative_path(file)).transpose()?;
    let imported = synod_import::import(&directory, &directory.name(), from.as_deref());
    imported.map_err(|error| {
        let (kind, remedy) = match error {
            Error::Malformed { .. } => (FailureKind::Usage, "nothing was written"),
            Error::Unreadable(_) => {
                (FailureKind::Usage, "it must be a UTF-8 file of at most 1 MiB")
            }
            Error::NothingFound => (
                FailureKind::NotFound,
                "name a file with --from, or create an example app with `synod init --example`",
            ),
        };
        Failure::new(kind, format!("{error}; {remedy}")).into()
    })
}

/// Writes the files. Without `--force`, writes none if any already exists.
fn write_files(args: &InitArgs, files: &[(&str, &str)]) -> Result<()> {
    let exists_error = |path: &Path| {
        let message = format!("{} already exists; --force overwrites it", path.display());
        anyhow::Error::from(Failure::new(FailureKind::Conflict, message))
    };
    let path_of =
        |name| if args.dir == Path::new(".") { PathBuf::from(name) } else { args.dir.join(name) };
    let mut paths = files.iter().rev().map(|(name, _)| path_of(*name));
    if let Some(path) = paths.find(|path| !args.force && path.symlink_metadata().is_ok()) {
        return Err(exists_error(&path));
    }
    for (name, text) in files {
        let path = path_of(*name);
        let create = || if args.force { File::create(&path) } else { File::create_new(&path) };
        let created = path.parent().map_or(Ok(()), fs::create_dir_all);
        match created.and_then(|()| create()?.write_all(text.as_bytes())) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                return Err(exists_error(&path));
            }
            written => written.with_context(|| format!("cannot write {}", path.display()))?,
        }
    }
    Ok(())
}

fn print_report(terminal: &Terminal, args: &InitArgs, import: &ImportedManifest) {
    for (label, names) in [("services", &import.services), ("commented out", &import.disabled)] {
        if !names.is_empty() {
            terminal.info(&format!("{label}: {}", names.join(", ")));
        }
    }
    if import.issues.is_empty() {
        return;
    }
    let source = args.dir.join(&import.source);
    if compose_file::is_compose_file(&source) {
        terminal.info(&format!(
            "\nto run the containers as they are, use `synod up {}`, or write their manifest with \
             `synod init --containers --force`",
            source.strip_prefix(".").unwrap_or(&source).display()
        ));
    }
    terminal.info(&format!("\nto do ({}):", import.issues.len()));
    for issue in &import.issues {
        let subject = terminal.paint(Tone::Bold, &format!("{}:", issue.subject));
        terminal.info(&format!("  {subject} {}", issue.problem));
        terminal.info(&format!("      {}", terminal.paint(Tone::Dim, &issue.remedy)));
    }
    terminal.info("");
}

fn suggest_gitignore(terminal: &Terminal, dir: &Path, import: &ImportedManifest) {
    let ignored = fs::read_to_string(dir.join(".gitignore")).unwrap_or_default();
    let secrets = dir.join(".env").is_file().then_some(".env");
    let candidates = import.generated.iter().map(String::as_str).chain(secrets);
    let missing: Vec<&str> = candidates.filter(|name| !ignored.contains(name)).collect();
    if !missing.is_empty() {
        terminal.info(&format!("add to .gitignore: {}", missing.join(" ")));
    }
}

/// Validates the generated manifest. The source may hold unsupported values, such as a signal that
/// Synod does not send.
fn validate(terminal: &Terminal, dir: &Path, manifest: &str) -> Result<()> {
    let path = std::path::absolute(dir.join(NAME))?;
    let Err(problems) = synod_manifest::parse(manifest, &path, &ManifestOptions::default()) else {
        return Ok(());
    };
    for problem in &problems {
        terminal.error(&synod_toml::render(problem, manifest, NAME));
    }
    Err(Failure::new(FailureKind::Usage, "the manifest needs these corrections before it runs")
        .into())
}

fn up_command(dir: &Path) -> String {
    match dir == Path::new(".") {
        true => "synod up".to_owned(),
        false => format!("synod up {}", dir.display()),
    }
}
