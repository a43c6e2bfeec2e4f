//! Finds and reads manifests, and prints their problems.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use anyhow::Result;
use clap::Args;
use synod_client::manifest::{NAME, read_app};
use synod_compose::FILE_NAMES;
use synod_jobs::AppOverview;
use synod_manifest::ManifestOptions;
use synod_operation::{Failure, FailureKind};
use synod_spec::App;
use synod_term::Terminal;

use crate::compose_file::{self, LocalCompose, is_compose_file};
use crate::session::CliSession;

/// The flags that select a manifest, its profile and its variables.
#[derive(Clone, Debug, Args)]
pub struct ManifestArgs {
    /// The manifest, its directory, or a compose file [default: the nearest app.toml, in this
    /// directory or above]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,

    /// Apply the overrides of the manifest's `[profile.NAME]`, or select a compose file's profiles
    #[arg(long, value_name = "NAME")]
    pub profile: Option<String>,

    /// Set a variable of the manifest's `[vars]`; may be repeated
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = parse_var)]
    pub(crate) vars: Vec<(String, String)>,
}

fn parse_var(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

impl ManifestArgs {
    /// Returns the manifest's path, without making it absolute.
    pub fn file(&self) -> Result<PathBuf> {
        let found = match &self.file {
            Some(file) if file.is_dir() => Some(file.join(NAME)),
            Some(file) => Some(file.clone()),
            None => find_nearest(&[NAME]),
        };
        found.ok_or_else(|| {
            if let Some(compose) = find_nearest(&FILE_NAMES) {
                let message = format!(
                    "no {NAME} was found; name the compose file, as in `synod up {}`, or run `synod init`",
                    compose.display()
                );
                return Failure::new(FailureKind::NotFound, message).into();
            }
            let message = format!(
                "no {NAME} found in this directory or its parents; pass a manifest, as in `synod \
                 up shop/{NAME}`, or write one with `synod init`"
            );
            Failure::new(FailureKind::NotFound, message).into()
        })
    }
}

/// Returns the names of the manifest's profiles. An unreadable manifest has none; [`read`] reports
/// the error.
pub fn profiles(args: &ManifestArgs) -> Result<Vec<String>> {
    let text =
        fs::read(args.file()?).ok().and_then(|bytes| synod_manifest::decode_text(&bytes).ok());
    Ok(text.map(|text| synod_manifest::profiles(&text)).unwrap_or_default())
}

/// Reads and validates the manifest. Prints every problem before it fails.
pub fn read(args: &ManifestArgs, session: &CliSession) -> Result<App> {
    let CliSession { data_dir, terminal } = session;
    let file = args.file()?;
    let mut display_path = file.display().to_string();
    let path = fs::canonicalize(&file).map_err(|error| read_error(&display_path, &error))?;
    let mut options = ManifestOptions {
        profile: args.profile.clone(),
        vars: args.vars.iter().cloned().collect(),
        daemon_dir: Some(data_dir.path().to_owned()),
    };
    let (text, path) = if is_compose_file(&file) {
        display_path += " (as a manifest)";
        LocalCompose::open(&file)?.manifest(options.profile.take().as_deref(), terminal)?
    } else {
        let bytes = fs::read(&path).map_err(|error| read_error(&display_path, &error))?;
        let text = synod_manifest::decode_text(&bytes).map_err(|error| {
            Failure::new(FailureKind::Usage, format!("{display_path}:{error} [SYN-0001]"))
        })?;
        (text, path)
    };
    let mut app = synod_manifest::parse(&text, &path, &options).map_err(|problems| {
        for problem in &problems {
            terminal.error(&synod_toml::render(problem, &text, &display_path));
        }
        let count = problems.len();
        let noun = if count == 1 { "problem" } else { "problems" };
        Failure::new(FailureKind::Usage, format!("{display_path} has {count} {noun} [SYN-0001]"))
    })?;
    check_dirs(&app, terminal)?;
    app.path = logical_path(&file, path);
    Ok(app)
}

/// Returns the absolute path of `file` with symlinks preserved, so that `current/app.toml` stays
/// the same app when `current` points to a new release. Falls back to `canonical`.
fn logical_path(file: &Path, canonical: PathBuf) -> PathBuf {
    let is_cwd = |dir: &PathBuf| {
        dir.is_absolute()
            && fs::canonicalize(dir)
                .is_ok_and(|dir| fs::canonicalize(".").is_ok_and(|cwd| dir == cwd))
    };
    // Only the shell's `$PWD` preserves symlinks.
    let cwd = std::env::var_os("PWD").map(PathBuf::from).filter(is_cwd);
    let Some(cwd) = cwd.or_else(|| std::env::current_dir().ok()) else { return canonical };
    let mut logical = PathBuf::new();
    for component in cwd.join(file).components() {
        match component {
            Component::ParentDir => drop(logical.pop()),
            other => logical.push(other),
        }
    }
    // Resolving `..` lexically may be wrong after a symlink.
    let is_same = logical.to_str().is_some()
        && fs::canonicalize(&logical).is_ok_and(|logical| logical == canonical);
    if is_same { logical } else { canonical }
}

/// The manifest that a command refers to, usually the one nearest to the working directory.
#[derive(Clone, Debug)]
pub struct LocalManifest {
    /// The path as given or found, for messages.
    pub file: PathBuf,
    /// The app's name, if the manifest is valid.
    pub app: Option<String>,
}

impl LocalManifest {
    pub fn find() -> Option<Self> {
        Self::from_path(&find_nearest(&[NAME])?)
    }

    /// Like [`Self::find`], but falls back to the nearest compose file if its app `is_known`. Many
    /// projects have a compose file that Synod never runs.
    pub fn find_or_compose(is_known: impl Fn(&str) -> bool) -> Option<Self> {
        Self::find().or_else(|| {
            let compose = Self::from_path(&find_nearest(&FILE_NAMES)?)?;
            compose.app.as_deref().is_some_and(is_known).then_some(compose)
        })
    }

    /// Like [`Self::find`], but also considers the compose files from which `apps` run.
    pub fn find_among(apps: &[AppOverview]) -> Option<Self> {
        let composed: Vec<_> = apps.iter().filter(|app| is_compose_file(&app.path)).collect();
        if composed.is_empty() {
            return Self::find();
        }
        let nearest = Self::find_or_compose(|_| true);
        let is_in = |file: &Path, dir: &Path| {
            fs::canonicalize(file.with_file_name(".")).is_ok_and(|parent| parent == dir)
        };
        for dir in std::env::current_dir().ok()?.ancestors() {
            let own = nearest.as_ref().filter(|nearest| is_in(&nearest.file, dir));
            let is_running =
                own.is_some_and(|own| apps.iter().any(|app| own.is_same_file(&app.path)));
            let here: Vec<_> = composed.iter().filter(|app| is_in(&app.path, dir)).collect();
            match here[..] {
                [app] if !is_running => {
                    return Some(Self { file: app.path.clone(), app: Some(app.app.clone()) });
                }
                [] if own.is_none() => {}
                _ => break,
            }
        }
        nearest
    }

    /// Returns the manifest at `path`, which may be a file or its directory.
    pub fn from_path(path: &Path) -> Option<Self> {
        let file = file_at(path);
        file.is_file().then(|| Self { app: app_name(&file), file })
    }

    pub(crate) fn is_same_file(&self, path: &Path) -> bool {
        if self.app.as_deref().is_some_and(|app| path == App::relocated_path(app)) {
            return true;
        }
        let (own_path, other) = (fs::canonicalize(&self.file), fs::canonicalize(path));
        own_path
            .is_ok_and(|own_path| own_path == path || other.is_ok_and(|other| own_path == other))
    }
}

/// Returns `path`, or the manifest or compose file in it if it is a directory.
fn file_at(path: &Path) -> PathBuf {
    if !path.is_dir() {
        return path.to_owned();
    }
    path.join(compose_file::find_in(path).filter(|_| !path.join(NAME).exists()).unwrap_or(NAME))
}

/// Searches the working directory and its parents for a file with one of `names`.
fn find_nearest(names: &[&str]) -> Option<PathBuf> {
    let owner = |path: &Path| fs::metadata(path).map(|metadata| metadata.uid()).ok();
    let cwd_owner = owner(Path::new("."));
    let depth = std::env::current_dir().map_or(0, |dir| dir.components().count());
    let dirs = (0..depth).map(|levels| std::iter::repeat_n("..", levels).collect::<PathBuf>());
    dirs.flat_map(|dir| names.iter().map(move |name| dir.join(name))).find(|file| {
        // Any user can place a manifest in a shared parent directory such as /tmp, so trust it only
        // if it belongs to root or to the working directory's owner.
        let is_trusted = !file.starts_with("..")
            || owner(file).is_some_and(|owner| owner == 0 || Some(owner) == cwd_owner);
        is_trusted && file.is_file()
    })
}

/// Returns the app's name, if `path` is a valid manifest or compose file.
pub fn app_name(path: impl AsRef<Path>) -> Option<String> {
    let file = file_at(path.as_ref());
    if is_compose_file(&file) { compose_file::app_name(&file) } else { Some(read_app(&file)?.name) }
}

/// Fails if any service's directory is missing, after printing each one.
fn check_dirs(app: &App, terminal: &Terminal) -> Result<()> {
    let missing: Vec<_> = app.services.values().filter(|service| !service.dir.is_dir()).collect();
    for service in &missing {
        let (name, dir) = (&service.name, service.dir.display());
        terminal.error(&format!("service.{name}.dir: {dir} is not a directory"));
    }
    if missing.is_empty() {
        return Ok(());
    }
    let message = format!(
        "{} refers to missing directories; create them, or fix `dir` [SYN-0001]",
        app.path.display()
    );
    Err(Failure::new(FailureKind::Usage, message).into())
}

fn read_error(display_path: &str, error: &std::io::Error) -> Failure {
    let kind = match error.kind() {
        ErrorKind::NotFound => {
            let hint =
                name_hint(display_path).unwrap_or_else(|| "pass the path of a manifest".to_owned());
            return Failure::new(
                FailureKind::NotFound,
                format!("manifest {display_path} not found; {hint}"),
            );
        }
        ErrorKind::PermissionDenied => FailureKind::Denied,
        _ => FailureKind::Failed,
    };
    Failure::new(kind, format!("cannot read the manifest {display_path}: {error}"))
}

/// Returns a hint if `name` is the nearest manifest's app or one of its services, passed in place
/// of a file.
fn name_hint(name: &str) -> Option<String> {
    let file = find_nearest(&[NAME])?;
    let app = read_app(&file)?;
    let file = file.display();
    if app.name == name {
        return Some(format!("{name} is the app of {file}: omit the argument to use it"));
    }
    let is_service = app.services.contains_key(name);
    is_service.then(|| {
        format!(
            "{name} is a service of {file}: `synod up` without an argument starts all stopped \
             services"
        )
    })
}
