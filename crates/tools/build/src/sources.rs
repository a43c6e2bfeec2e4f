//! The files that services run from, so that `up` sees which have changed.
//!
//! They are those that `run` and `watch` name. An interpreter also reads others of its language: those
//! below the directory of the script, or below `dir` when a module or package is named, and the packages that
//! are installed for it. A task runs again when what it names changes, and not for every file beside it; one that
//! migrates a database also when there is another step. What a service writes is never among
//! them, and large data is not even read.

mod command;
mod language;
mod migration;
mod package;
mod packages;
#[cfg(test)]
mod tests;
pub(crate) mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::fs::{self, File, Metadata};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use synod_agent::latest_change_ms;
use synod_base::Digest;
use synod_datadir::DataDir;
use synod_jobs::Sources;
use synod_spec::{App, Kind, Service, Template, TemplateSegment};

use command::{Command, base_name, commands};
use language::{Language, find_program, interpreter, is_interpreter, is_source};
use tree::{Tree, own_outputs};

/// Endings of files that programs write.
const WRITTEN: [&str; 20] = [
    "aof", "db", "db3", "err", "journal", "ldb", "lock", "log", "mdb", "out", "pid", "rdb", "shm",
    "sock", "sqlite", "sqlite3", "swp", "tmp", "trace", "wal",
];

/// A larger file that is no program is data.
const TEXT_MAX: u64 = 8 << 20;

/// A tree with more files is recorded by its directories, so that the store need not keep long lists.
const LISTED_MAX: usize = 400;

/// Scripts of packages that call each other further than this go in circles.
const DEPTH_MAX: u8 = 4;

/// What was found of the files that services run from.
#[derive(Debug, Default)]
pub struct Found {
    pub sources: BTreeMap<String, Sources>,
    /// The directories in which they are.
    pub dirs: BTreeSet<PathBuf>,
    /// What the user should know, a line each.
    pub warnings: Vec<String>,
}

/// Finds and reads the files that the services run from, as they are now.
pub fn find(app: &App, data_dir: &DataDir) -> Found {
    let owned = owned(app, data_dir);
    let mut found = Found::default();
    for service in app.services.values() {
        let mut finder =
            Finder { service, owned: &owned, sources: Sources::default(), found: &mut found };
        let begun_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0);
        finder.run();
        finder.watch();
        let mut sources = finder.sources;
        // One that was written meanwhile may have been read before.
        let youngest_ms = latest_change_ms(&service.dir, &sources);
        sources.youngest_ms = youngest_ms.filter(|youngest_ms| *youngest_ms <= begun_ms);
        found.sources.insert(service.name.clone(), sources);
    }
    found
}

/// Directories that belong to something that runs.
pub(crate) fn owned(app: &App, data_dir: &DataDir) -> BTreeSet<PathBuf> {
    let named: Vec<PathBuf> = app.services.values().flat_map(Service::directories).collect();
    let rebuilt: Vec<PathBuf> = named.iter().flat_map(|directory| rebuilt(directory)).collect();
    named.into_iter().chain(rebuilt).chain([data_dir.path().to_owned()]).collect()
}

/// What rebuilds have made beside a directory: its name with a number behind a dot.
fn rebuilt(directory: &Path) -> Vec<PathBuf> {
    let beside = directory.parent().and_then(|parent| fs::read_dir(parent).ok());
    let named = directory.file_name().unwrap_or_default().to_string_lossy();
    let is_rebuilt = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let number = name.strip_prefix(&*named).and_then(|rest| rest.strip_prefix('.'));
        number.is_some_and(|number| number.parse::<u32>().is_ok())
    };
    let paths = beside.into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(is_rebuilt).collect()
}

/// Whether one of the words of `run` is a file that the service may write, or a large one.
pub(crate) fn names_data(service: &Service) -> bool {
    let words = service.run.iter().skip(1).filter_map(Template::as_literal);
    words
        .map(|word| service.dir.join(word))
        .any(|path| fs::metadata(&path).is_ok_and(|meta| meta.is_file() && is_data(&path, &meta)))
}

fn is_data(path: &Path, meta: &Metadata) -> bool {
    let is_executable = meta.permissions().mode() & 0o111 != 0;
    !is_executable && (is_written(path) || meta.len() > TEXT_MAX && !is_source(path))
}

/// Whether a file is named as programs name what they write, or as editors name what was not saved yet.
pub(crate) fn is_written(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // As in `app.db-wal` and `app.log.1`.
    let endings = name.split('.').skip(1).filter(|part| !part.starts_with(char::is_numeric));
    let ending = endings.last().and_then(|ending| ending.split('-').next());
    name.starts_with('#')
        || name.ends_with('~')
        || ending.is_some_and(|ending| WRITTEN.contains(&ending))
}

/// What the words of a shell script may be as relative paths.
pub(crate) fn named_by(dir: &Path, script: &str) -> Vec<PathBuf> {
    let words = ["sh".to_owned(), "-c".to_owned(), script.to_owned()];
    let paths = |Command { dir, words }: Command| {
        let values = words.into_iter().map(|word| match word.split_once('=') {
            // As in `--requirement=list.txt`.
            Some((_, value)) if word.starts_with('-') => value.to_owned(),
            _ => word,
        });
        let values = values.filter(|word| !word.starts_with('/'));
        values.map(|word| dir.join(word)).collect::<Vec<_>>()
    };
    commands(dir, &words).into_iter().flat_map(paths).collect()
}

/// A text as the service gets it, but for what is known only when an instance starts.
fn filled(text: &Template) -> String {
    let known = |segment: &TemplateSegment| match segment {
        TemplateSegment::Env { name, default } => {
            let set = env::var(name).ok().filter(|value| !value.is_empty());
            set.or_else(|| default.clone()).unwrap_or_default()
        }
        TemplateSegment::Literal(text) => text.clone(),
        _ => String::new(),
    };
    text.segments.iter().map(known).collect()
}

/// Whether a program is not looked up. Some that start others take a script without a slash.
fn is_path(program: &str) -> bool {
    program.contains('/') || is_source(Path::new(program))
}

struct Finder<'a> {
    service: &'a Service,
    owned: &'a BTreeSet<PathBuf>,
    sources: Sources,
    found: &'a mut Found,
}

impl Finder<'_> {
    fn run(&mut self) {
        let words: Vec<String> = self.service.run.iter().map(filled).collect();
        for command in commands(&self.service.dir, &words) {
            self.command(&command, 0);
        }
    }

    /// `depth` is how many scripts of packages led here.
    fn command(&mut self, command: &Command, depth: u8) {
        let Some((program, arguments)) = command.words.split_first() else { return };
        let path = self.program(&command.dir, program);
        if is_path(program) {
            self.named(&command.dir.join(program), true);
        }
        let mut is_watched = false;
        for word in arguments {
            // The program sees to that file by itself, and may write it.
            if std::mem::replace(&mut is_watched, word == "--watch") {
                continue;
            }
            // As in `--config=app.toml`.
            let value = word.split_once('=').filter(|_| word.starts_with('-'));
            self.named(&command.dir.join(value.map_or(word.as_str(), |(_, value)| value)), false);
        }
        if migration::migrates(command) {
            self.steps(&command.dir);
        }
        let language =
            Language::of_tool(base_name(program)).or_else(|| Language::of_script(path.as_deref()?));
        let Some(language) = language else { return };
        let mut reloads = command.reloads();
        if let Some(script) = package::script(&command.dir, base_name(program), arguments) {
            self.named(&command.dir.join("package.json"), false);
            let words = ["sh".to_owned(), "-c".to_owned(), script];
            for inner in commands(&command.dir, &words).iter().filter(|_| depth < DEPTH_MAX) {
                reloads |= inner.reloads();
                self.command(inner, depth + 1);
            }
        }
        if self.service.kind == Kind::Task {
            return self.module(&command.dir, arguments);
        }
        // No program that starts anew by itself looks at these.
        self.packages(&command.dir, path.as_deref(), language);
        if reloads {
            return;
        }
        for root in roots(command, path.as_deref(), language) {
            let kind = format!("*.{{{}}}", language.endings.join(","));
            self.tree(&root, &kind, |path| language.has(path));
        }
    }

    /// The file of a program that is started, if it is found.
    fn program(&self, dir: &Path, program: &str) -> Option<PathBuf> {
        if is_path(program) {
            return Some(dir.join(program)).filter(|path| path.is_file());
        }
        let own = self.service.env.get("PATH").map(|path| filled(path).into());
        let path = own.or_else(|| env::var_os("PATH")).unwrap_or_default();
        find_program(program, dir, &path)
    }

    /// Which packages are installed. They may come and go as a whole, so they are a tree of their own.
    fn packages(&mut self, dir: &Path, program: Option<&Path>, language: Language) {
        let words: Vec<String> = self.service.run.iter().map(filled).collect();
        let programs = if packages::enters_environment(&words.join(" ")) {
            Vec::new()
        } else {
            let interpreter = program.and_then(interpreter);
            let interpreter = interpreter.and_then(|name| self.program(dir, &name));
            program.map(Path::to_owned).into_iter().chain(interpreter).collect()
        };
        if let Some((place, print)) = packages::installed(language, dir, &programs) {
            let name = format!("packages of {}", self.shown(&place));
            self.sources.trees.insert(name.clone(), [(name, shortened(&print))].into());
        }
    }

    /// The file behind `python -m NAME`.
    fn module(&mut self, dir: &Path, arguments: &[String]) {
        let Some(at) = arguments.iter().position(|word| word == "-m") else { return };
        let Some(name) = arguments.get(at + 1) else { return };
        let path = dir.join(name.replace('.', "/"));
        self.named(&path.with_extension("py"), false);
        self.named(&path.join("__main__.py"), false);
    }

    /// A file that `run` names, if it is one.
    fn named(&mut self, path: &Path, is_program: bool) {
        let Ok(meta) = fs::metadata(path) else { return };
        let is_owned = self.owned.iter().any(|owned| path.starts_with(owned));
        if !meta.is_file() || is_owned || !is_program && is_data(path, &meta) {
            return;
        }
        if let Some(print) = fingerprint(path) {
            self.sources.files.insert(self.shown(path), print);
            self.found.dirs.extend(path.parent().map(Path::to_owned));
        }
    }

    fn watch(&mut self) {
        for path in &self.service.watch {
            if path.is_dir() {
                // A service that is restarted for what it or we write there would be restarted for ever.
                let own = own_outputs();
                let is_own = |path: &Path| {
                    fs::metadata(path).is_ok_and(|meta| own.contains(&(meta.dev(), meta.ino())))
                };
                self.tree(path, "*", |path| !is_written(path) && !is_own(path));
                continue;
            }
            if !path.exists() {
                let (name, path) = (&self.service.name, path.display());
                self.found.warnings.push(format!("service.{name}.watch: {path} is not there"));
            }
            // One that comes later has changed then.
            let print = fingerprint(path).unwrap_or_else(|| "none".to_owned());
            self.sources.files.insert(self.shown(path), print);
            self.found.dirs.extend(path.parent().map(Path::to_owned));
        }
    }

    /// The steps of a migration in `dir`. Of many the last ones by name are enough to see a new one.
    fn steps(&mut self, dir: &Path) {
        let is_step =
            |path: &Path| !is_written(path) && path.strip_prefix(dir).is_ok_and(migration::is_step);
        let Some((id, mut steps)) = self.read_tree(dir, "migrations", is_step) else { return };
        while steps.len() > LISTED_MAX {
            steps.pop_first();
        }
        self.sources.steps.insert(id, steps);
    }

    fn tree(&mut self, root: &Path, kind: &str, is_wanted: impl Fn(&Path) -> bool) {
        if let Some((id, prints)) = self.read_tree(root, kind, is_wanted) {
            self.sources.trees.insert(id, listed(prints));
        }
    }

    /// The files below a directory with their prints, and what this tree is called.
    fn read_tree(
        &mut self,
        root: &Path,
        kind: &str,
        is_wanted: impl Fn(&Path) -> bool,
    ) -> Option<(String, BTreeMap<String, String>)> {
        let shown = self.shown(root);
        let Some(tree) = Tree::read(root, self.owned, is_wanted) else {
            self.found.warnings.push(format!(
                "there is too much below {} to see what changed; name what service.{} runs from in its \
                 `watch`",
                root.display(),
                self.service.name
            ));
            return None;
        };
        let prints =
            tree.files.iter().filter_map(|path| Some((self.shown(path), fingerprint(path)?)));
        let id = if shown.is_empty() { kind.to_owned() } else { format!("{shown}/{kind}") };
        let prints = prints.collect();
        self.found.dirs.extend(tree.dirs);
        Some((id, prints))
    }

    /// A path as a reader of the manifest would write it.
    fn shown(&self, path: &Path) -> String {
        let path: PathBuf = path.components().collect();
        path.strip_prefix(&self.service.dir).unwrap_or(&path).display().to_string()
    }
}

/// The directories that the interpreter of a command reads from: that of the script, or else the one that it is
/// started in, with others that it is given.
fn roots(command: &Command, program: Option<&Path>, language: Language) -> BTreeSet<PathBuf> {
    let Command { dir, words } = command;
    let name = base_name(&words[0]);
    let there = words[1..].iter().filter(|word| !word.starts_with('-')).map(|word| dir.join(word));
    let there: Vec<_> = there.filter(|path| path.exists()).collect();
    let scripts: Vec<PathBuf> = if Language::of_tool(name).is_none() {
        // An installed program works on the directory that it is started in.
        let is_installed = |path: &&Path| {
            let dirs = ["bin", "sbin"];
            path.parent().is_some_and(|parent| dirs.iter().any(|dir| parent.ends_with(dir)))
        };
        program.filter(|path| !is_installed(path)).map(Path::to_owned).into_iter().collect()
    } else if is_interpreter(name) && !words.iter().any(|word| word == "-m") {
        let mut scripts = there.clone();
        scripts.retain(|path| language.has(path));
        let first = there.first().filter(|path| scripts.is_empty() && path.is_file());
        scripts.extend(first.cloned());
        scripts
    } else {
        Vec::new()
    };
    let mut roots: BTreeSet<PathBuf> =
        scripts.iter().filter_map(|path| Some(path.parent()?.components().collect())).collect();
    if roots.is_empty() {
        let given = there.iter().filter(|path| path.is_dir()).chain([dir]);
        roots = given.map(|path| path.components().collect()).collect();
    }
    let all = roots.clone();
    roots.retain(|root| !all.iter().any(|other| other != root && root.starts_with(other)));
    roots
}

/// The prints of a tree, of whole directories where there are many.
fn listed(prints: BTreeMap<String, String>) -> BTreeMap<String, String> {
    if prints.len() <= LISTED_MAX {
        return prints;
    }
    let folded = |of: fn(&str) -> Option<&str>| {
        let mut dirs = BTreeMap::<String, Digest>::new();
        for (path, print) in &prints {
            let dir = of(path).map_or_else(String::new, |dir| format!("{dir}/"));
            dirs.entry(dir).or_default().add(format!("{path} {print}").as_bytes());
        }
        dirs.into_iter().map(|(dir, digest)| (dir, digest.to_string())).collect::<BTreeMap<_, _>>()
    };
    let dirs = folded(|path| path.rsplit_once('/').map(|(dir, _)| dir));
    if dirs.len() <= LISTED_MAX {
        dirs
    } else {
        folded(|path| path.split_once('/').map(|(dir, _)| dir))
    }
}

/// A fingerprint of a file's bytes; of a large one's size and time, which is enough where it is watched.
pub(crate) fn fingerprint(path: &Path) -> Option<String> {
    let file = File::open(path).ok()?;
    let meta = file.metadata().ok().filter(Metadata::is_file)?;
    let mut digest = Digest::default();
    if is_data(path, &meta) {
        digest.add(format!("{} {} {}", meta.len(), meta.mtime(), meta.mtime_nsec()).as_bytes());
    } else {
        crate::program::digest(Path::new(""), file, &mut digest).ok()?;
    }
    Some(shortened(&digest))
}

fn shortened(digest: &Digest) -> String {
    const DIGITS: usize = 16;
    let mut text = digest.to_string();
    text.truncate(DIGITS);
    text
}
