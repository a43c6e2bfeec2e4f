//! The packages that a program finds installed.
//!
//! A service goes on with those that it has loaded, so other ones are a change like that of a source. What
//! package managers write down of them is looked at, and not their thousands of files.

use std::fs;
use std::path::{Path, PathBuf};

use synod_base::Digest;

use super::language::{JAVASCRIPT, Language, PHP, PYTHON, RUBY};

/// What npm, pnpm and the two Yarns write below `node_modules` of what is there.
const NODE_STATE_FILES: [&str; 4] =
    [".package-lock.json", ".pnpm/lock.yaml", ".yarn-integrity", ".yarn-state.yml"];

/// Words of a command that has Python look into the environment of the directory, whichever Python it names.
const VENV_ACTIVATORS: [&str; 6] = ["activate", "pdm", "pipenv", "poetry", "rye", "uv"];

/// Whether a command, or what a shell is given, has such a word.
pub(super) fn activates_venv(text: &str) -> bool {
    let is_separator = |c: char| c.is_whitespace() || "/;&|()\"'".contains(c);
    text.split(is_separator).any(|word| VENV_ACTIVATORS.contains(&word))
}

/// The directory that holds them, or the list that says which count, with a digest of which they are. `programs`
/// are the files of which the first that is there runs in `dir`; without any, it is one of the environment there.
pub(super) fn installed(
    language: Language,
    dir: &Path,
    programs: &[PathBuf],
) -> Option<(PathBuf, Digest)> {
    match language {
        JAVASCRIPT => dir.ancestors().find_map(|dir| {
            let modules = dir.join("node_modules");
            let hash = NODE_STATE_FILES.iter().find_map(|list| digest_file(&modules.join(list)))?;
            Some((modules, hash))
        }),
        PHP => digest_file(&dir.join("vendor/composer/installed.json"))
            .map(|hash| (dir.join("vendor"), hash)),
        PYTHON => {
            let from_programs =
                programs.iter().filter_map(|program| Some(program.parent()?.parent()?.to_owned()));
            let defaults = [".venv", "venv"].map(|name| dir.join(name));
            let defaults = defaults.into_iter().filter(|_| programs.is_empty());
            let mut all = from_programs.chain(defaults);
            let environment = all.find(|path: &PathBuf| path.join("pyvenv.cfg").is_file())?;
            let hash = digest_venv(&environment);
            Some((environment, hash))
        }
        RUBY => digest_file(&dir.join("Gemfile.lock")).map(|hash| (dir.join("Gemfile.lock"), hash)),
        _ => None,
    }
}

fn digest_file(list: &Path) -> Option<Digest> {
    let mut digest = Digest::default();
    digest.add(&fs::read(list).ok()?);
    Some(digest)
}

/// Python has no list: each package has a directory that names it with its version.
fn digest_venv(environment: &Path) -> Digest {
    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
    let mut digest = Digest::default();
    for version in entries(&environment.join("lib")) {
        for entry in entries(&version.path().join("site-packages")) {
            let path = entry.path();
            if path
                .extension()
                .is_some_and(|extension| extension == "dist-info" || extension == "egg-info")
            {
                // Tells two commits of one version apart.
                let origin = fs::read(path.join("direct_url.json")).unwrap_or_default();
                digest.add(&[path.as_os_str().as_encoded_bytes(), &origin].concat());
            }
        }
    }
    digest
}
