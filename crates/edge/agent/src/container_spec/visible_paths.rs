//! Chooses the hidden paths that a meshed sandbox sees, so that its program runs as it did outside.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::path::{Component, Path, PathBuf};

use synod_container::{ContainerMount, MountKind};

use crate::start_check::find_program;

/// The kernel's limit on the symbolic links in one path.
const LINKS_MAX: usize = 40;
/// The kernel's limits on the `#!` line, and on interpreters that are scripts themselves.
const SHEBANG_BYTES_MAX: u64 = 256;
const INTERPRETERS_MAX: usize = 4;
/// Variables that name the files of a language's runtime.
const RUNTIME_VARIABLES: &str = "CLASSPATH GEM_HOME GEM_PATH GOROOT JAVA_HOME LD_LIBRARY_PATH \
    NODE_EXTRA_CA_CERTS NODE_PATH PYTHONPATH RUSTUP_HOME SSL_CERT_FILE VIRTUAL_ENV";
/// The packages and version files that runtimes find through `$HOME`. None holds credentials.
const HOME_PATHS: &str = ".cache/pypoetry/virtualenvs .cargo/git .cargo/registry .gem/ruby \
    .local/lib .local/share/uv/python .local/share/virtualenvs .python-version .rustup \
    .tool-versions go/pkg/mod";
/// An absolute path below these is more likely an output or a socket than an input.
const SCRATCH_DIRECTORIES: [&str; 4] = ["/run", "/tmp", "/var/run", "/var/tmp"];

/// Collects the paths that a program needs.
pub(super) struct VisiblePaths<'a> {
    dir: &'a Path,
    environment: &'a BTreeMap<String, String>,
    wanted: BTreeSet<PathBuf>,
}

/// The mounts that a sandbox has anyway, by canonical path.
pub(super) struct SandboxLayout {
    /// Hidden directories, of which parts may be shown.
    pub(super) covered: Vec<PathBuf>,
    /// Hidden directories, of which nothing may be shown.
    pub(super) private: Vec<PathBuf>,
    pub(super) mounted: Vec<PathBuf>,
}

impl SandboxLayout {
    /// Returns whether `path` is missing only because a directory above it is covered.
    pub(super) fn can_show(&self, path: &Path) -> bool {
        let is_mounted = |it: &Path| self.mounted.iter().any(|mounted| mounted == it);
        let is_covered = |it: &Path| self.covered.iter().any(|covered| covered == it);
        let innermost = path.ancestors().find(|it| is_mounted(it) || is_covered(it));
        innermost.is_some_and(|it| it != path && !is_mounted(it)) && !self.is_private(path)
    }

    fn is_private(&self, path: &Path) -> bool {
        self.private.iter().any(|private| path.starts_with(private))
    }

    fn contains_hidden(&self, path: &Path) -> bool {
        self.covered.iter().chain(&self.private).any(|hidden| hidden.starts_with(path))
    }
}

impl<'a> VisiblePaths<'a> {
    /// Starts with the paths that `environment` implies. `dir` is the working directory.
    pub(super) fn new(dir: &'a Path, environment: &'a BTreeMap<String, String>) -> Self {
        let mut paths = Self { dir, environment, wanted: BTreeSet::new() };
        let entries = |name| environment.get(name).into_iter().flat_map(|it| it.split(':'));
        entries("PATH").for_each(|entry| paths.add_programs(&dir.join(entry)));
        RUNTIME_VARIABLES.split(' ').flat_map(entries).for_each(|it| paths.add(&dir.join(it)));
        if let Some(home) = paths.home() {
            HOME_PATHS.split(' ').for_each(|name| paths.add(&home.join(name)));
        }
        paths
    }

    pub(super) fn home(&self) -> Option<&'a Path> {
        self.environment.get("HOME").map(Path::new).filter(|home| home.is_absolute())
    }

    pub(super) fn add(&mut self, path: &Path) {
        self.wanted.extend(spellings(path));
    }

    /// Adds the manifest's directory, and the Git repository that contains it.
    pub(super) fn add_project(&mut self, project: &Path) {
        self.add(project);
        project.ancestors().find(|it| it.join(".git").exists()).inspect(|root| self.add(root));
    }

    /// Adds the programs and paths in an argument or a variable, which may be a shell's script.
    pub(super) fn add_named(&mut self, text: &str) {
        let words = text.split(|it: char| it.is_whitespace() || "\"'&():;=|".contains(it));
        for word in words.chain([text]).filter(|word| !word.is_empty()) {
            self.add_program(word, INTERPRETERS_MAX);
            let path = Path::new(word);
            let is_scratch = SCRATCH_DIRECTORIES.iter().any(|it| path.starts_with(it))
                && self.home().is_none_or(|home| !path.starts_with(home));
            if word.contains('/') && !is_scratch {
                self.add(&self.dir.join(path));
            }
        }
    }

    fn add_program(&mut self, name: &str, interpreters_max: usize) {
        let search_path = self.environment.get("PATH").map(String::as_str);
        let Ok(program) = find_program(name, self.dir, search_path) else { return };
        for path in spellings(&program) {
            path.parent().filter(|it| it.ends_with("bin")).inspect(|bin| self.add_programs(bin));
            self.wanted.insert(path);
        }
        if let Some(remaining) = interpreters_max.checked_sub(1) {
            shebang(&program).split_whitespace().for_each(|it| self.add_program(it, remaining));
        }
    }

    /// Adds a directory of programs, and the installation that it is a part of.
    fn add_programs(&mut self, directory: &Path) {
        for directory in spellings(directory) {
            installation(&directory).inspect(|root| self.add(root));
            self.wanted.insert(directory);
        }
    }

    /// Returns a read-only mount for each path that `layout` hides and `may_read` accepts.
    pub(super) fn into_mounts(
        self,
        mut layout: SandboxLayout,
        may_read: impl Fn(&Path) -> bool,
    ) -> Vec<ContainerMount> {
        let mut mounts = Vec::new();
        // A directory precedes its contents.
        for target in self.wanted {
            if !layout.can_show(&target) {
                continue;
            }
            let Ok(source) = target.canonicalize() else { continue };
            // A hidden directory is covered only at its own path.
            let exposes_hidden =
                source != target && (layout.is_private(&source) || layout.contains_hidden(&source));
            if !exposes_hidden && (source.is_dir() || source.is_file()) && may_read(&source) {
                layout.mounted.push(target.clone());
                mounts.push(ContainerMount {
                    kind: MountKind::Bind(source),
                    target,
                    read_only: true,
                });
            }
        }
        mounts
    }
}

/// Returns the parent of a version manager's `shims`, or of a `bin` that has libraries beside it.
fn installation(directory: &Path) -> Option<&Path> {
    // `~/.local` also has the data of all the user's programs.
    let root = directory.parent().filter(|root| !root.ends_with(".local"))?;
    let has_libraries = || ["lib", "libexec"].iter().any(|name| root.join(name).is_dir());
    (directory.ends_with("shims") || directory.ends_with("bin") && has_libraries()).then_some(root)
}

/// Returns an absolute path before and after each of its symbolic links is resolved, without `..`.
fn spellings(path: &Path) -> Vec<PathBuf> {
    let (mut spellings, mut next) = (Vec::new(), Some(path.to_owned()));
    for _ in 0..LINKS_MAX {
        // The links below `/proc` would lead to the daemon's own files.
        let Some(path) = next.take().filter(|path| !path.starts_with("/proc")) else { break };
        let (mut resolved, mut rest) = (PathBuf::new(), path.components());
        while let Some(component) = rest.next() {
            if component == Component::ParentDir {
                resolved.pop();
                continue;
            }
            resolved.push(component);
            if let Ok(target) = resolved.read_link() {
                next = Some(resolved.with_file_name("").join(target).join(rest.as_path()));
                break;
            }
        }
        resolved.extend(rest.take_while(|it| *it != Component::ParentDir));
        spellings.push(resolved);
    }
    spellings
}

/// Returns the rest of a script's `#!` line, or an empty string.
fn shebang(program: &Path) -> String {
    let mut start = Vec::new();
    let _ = File::open(program).and_then(|it| it.take(SHEBANG_BYTES_MAX).read_to_end(&mut start));
    let line = start.strip_prefix(b"#!").and_then(|rest| rest.split(|it| *it == b'\n').next());
    String::from_utf8_lossy(line.unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    /// Returns the mounts for `command` in a home with `files`: `PATH`, `PATH TEXT` or `PATH>TARGET`.
    fn shown(files: &[&str], search_path: &str, command: &str) -> Vec<String> {
        let temporary = tempfile::tempdir().unwrap();
        let home = temporary.path().canonicalize().unwrap();
        let expand = |text: &str| text.replace('~', home.to_str().unwrap());
        for file in files.iter().chain(&["code/app/web/main"]) {
            let (name, text) = file.split_once([' ', '>']).unwrap_or((file, ""));
            let path = home.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            if file.contains('>') {
                symlink(expand(text), path).unwrap();
            } else {
                fs::write(&path, expand(text)).unwrap();
                fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
            }
        }
        let variables = [("HOME", "~"), ("PATH", search_path)];
        let environment = variables.map(|(name, value)| (name.to_owned(), expand(value))).into();
        let dir = home.join("code/app/web");
        let mut paths = VisiblePaths::new(&dir, &environment);
        paths.add_project(&home.join("code/app"));
        paths.add_named(&expand(command));
        let (covered, private) = (vec![home.clone()], vec![home.join("state/synod")]);
        let layout = SandboxLayout { covered, private, mounted: vec![dir.clone()] };
        let mounts = paths.into_mounts(layout, |_| true).into_iter();
        mounts.map(|it| it.target.strip_prefix(&home).unwrap().display().to_string()).collect()
    }

    #[test]
    fn shows_the_project_and_what_the_command_names() {
        assert_eq!(shown(&[], "", "./main"), ["code/app"]);
        assert_eq!(shown(&["code/.git"], "", "./main"), ["code"]);
        let files = ["code/target/web", "code/target/other", "keys/a.pem", "keys/b.pem"];
        let command = "exec ../../target/web --key=~/keys/a.pem >/dev/stdout";
        assert_eq!(shown(&files, "", command), ["code/app", "code/target/web", "keys/a.pem"]);
    }

    #[test]
    fn shows_installations_without_their_neighbours() {
        let files = [".cargo/bin/x", ".local/bin/x", ".local/lib/x", ".pyenv/shims/x", "n/bin/x"];
        let search_path = "~/.cargo/bin:~/.local/bin:~/.pyenv/shims:~/n/bin:~/missing";
        assert_eq!(
            shown(&[&files[..], &["n/lib/x"]].concat(), search_path, "x"),
            [".cargo/bin", ".local/bin", ".local/lib", ".pyenv", "code/app", "n"]
        );
    }

    #[test]
    fn follows_interpreters_and_links() {
        let files = [
            "code/app/venv/bin/serve #!~/code/app/venv/bin/python -u",
            "code/app/venv/bin/python>~/py/3/bin/python",
            "py/3>3.12",
            "py/3.12/bin/python",
            "py/3.12/lib/os.py",
            "loop>loop",
        ];
        assert_eq!(shown(&files, "~/loop", "../venv/bin/serve"), ["code/app", "py/3", "py/3.12"]);
    }

    #[test]
    fn never_shows_a_whole_home_or_private_directories() {
        let files =
            [".git", "bin/x", "lib/x", "state/synod/bin/x", "a>state", "b>state/synod", "c>."];
        let shown = shown(&files, "~:~/bin:~/state/synod/bin", "x ~/ ~/a ~/b ~/b/bin ~/c ../../..");
        // The mount that hides `state/synod` is deeper, and so stays on top.
        assert_eq!(shown, ["bin", "code/app", "state"]);
    }
}
