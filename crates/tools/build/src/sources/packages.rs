//! Fingerprints a program's installed packages.
//!
//! A running service keeps the packages that it loaded, so changing them needs a restart. Only the
//! package manager's metadata is read, not the thousands of package files.

use std::fs;
use std::path::{Path, PathBuf};

use synod_base::Digest;

use super::language::{JAVASCRIPT, Language, PHP, PYTHON, RUBY};

/// The files in `node_modules` where npm, pnpm and both Yarn versions list installed packages.
const NODE_STATE_FILES: [&str; 4] =
    [".package-lock.json", ".pnpm/lock.yaml", ".yarn-integrity", ".yarn-state.yml"];

/// Words that make a command use the directory's Python virtual environment, whichever Python it
/// invokes.
const VENV_ACTIVATORS: [&str; 6] = ["activate", "pdm", "pipenv", "poetry", "rye", "uv"];

/// Returns whether a command line activates a virtual environment.
pub(super) fn activates_venv(text: &str) -> bool {
    let is_separator = |c: char| c.is_whitespace() || "/;&|()\"'".contains(c);
    text.split(is_separator).any(|word| VENV_ACTIVATORS.contains(&word))
}

/// Returns the package directory or lock file, and a digest of the installed packages. For Python,
/// this uses the first of `programs` that is in a virtual environment, or the environment in `dir`
/// if `programs` is empty.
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

/// Digests the metadata directory names, which hold package and version. Python has no single list.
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
                // Distinguishes two commits with the same version.
                let origin = fs::read(path.join("direct_url.json")).unwrap_or_default();
                digest.add(&[path.as_os_str().as_encoded_bytes(), &origin].concat());
            }
        }
    }
    digest
}
