//! Maps programs to languages and their file extensions.

use std::env;
use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// A language's file extensions. They are part of a tree's recorded id, so changing the list
/// creates a different tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Language {
    pub(super) extensions: &'static [&'static str],
}

const fn language(extensions: &'static [&'static str]) -> Language {
    Language { extensions }
}

const ELIXIR: Language = language(&["ex", "exs"]);
const GO: Language = language(&["go"]);
const JAVA: Language = language(&["jar"]);
pub(super) const JAVASCRIPT: Language =
    language(&["cjs", "cts", "js", "jsx", "mjs", "mts", "ts", "tsx"]);
const JULIA: Language = language(&["jl"]);
const LUA: Language = language(&["lua"]);
const PERL: Language = language(&["pl", "pm", "psgi"]);
pub(super) const PHP: Language = language(&["php", "phtml"]);
pub(super) const PYTHON: Language = language(&["py"]);
const R: Language = language(&["R", "r"]);
pub(super) const RUBY: Language = language(&["rb", "ru"]);
const RUST: Language = language(&["rs"]);
const SHELL: Language = language(&["bash", "sh"]);

const LANGUAGES: [Language; 13] =
    [ELIXIR, GO, JAVA, JAVASCRIPT, JULIA, LUA, PERL, PHP, PYTHON, R, RUBY, RUST, SHELL];

/// Interpreters and their launchers. Other scripts are identified by their shebang.
const TOOLS: [(Language, &[&str]); 13] = [
    (ELIXIR, &["elixir", "iex", "mix"]),
    (GO, &["go"]),
    (JAVA, &["java"]),
    (
        JAVASCRIPT,
        &["bun", "bunx", "deno", "node", "nodejs", "npm", "npx", "pnpm", "ts-node", "tsx", "yarn"],
    ),
    (JULIA, &["julia"]),
    (LUA, &["lua", "luajit"]),
    (PERL, &["hypnotoad", "morbo", "perl", "plackup", "starman"]),
    (PHP, &["frankenphp", "php"]),
    (
        PYTHON,
        &[
            "celery",
            "daphne",
            "django-admin",
            "fastapi",
            "flask",
            "gunicorn",
            "hypercorn",
            "pypy",
            "python",
            "streamlit",
            "uvicorn",
            "uwsgi",
            "waitress-serve",
        ],
    ),
    (R, &["Rscript"]),
    (RUBY, &["jruby", "puma", "rackup", "rails", "rake", "ruby", "sidekiq", "thin", "unicorn"]),
    (RUST, &["cargo"]),
    (SHELL, &["ash", "bash", "dash", "ksh", "sh", "zsh"]),
];

/// Tools that take the file to run as an argument. The others find it in their working directory.
const INTERPRETERS: [&str; 23] = [
    "Rscript", "ash", "bash", "bun", "dash", "deno", "elixir", "java", "jruby", "julia", "ksh",
    "lua", "luajit", "node", "nodejs", "perl", "php", "pypy", "python", "ruby", "sh", "tsx", "zsh",
];

pub(super) fn is_interpreter(name: &str) -> bool {
    INTERPRETERS.contains(&strip_version(name))
}

/// Turns `python3.11` into `python`.
fn strip_version(name: &str) -> &str {
    name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.')
}

impl Language {
    pub(super) fn from_tool(name: &str) -> Option<Self> {
        let has_tool = |(_, tools): &&(Self, &[&str])| tools.contains(&strip_version(name));
        TOOLS.iter().find(has_tool).map(|(language, _)| *language)
    }

    /// Detects a script's language from its shebang, or else its extension.
    pub(super) fn from_script(path: &Path) -> Option<Self> {
        interpreter(path).map_or_else(
            || LANGUAGES.into_iter().find(|language| language.matches(path)),
            |interpreter| Self::from_tool(&interpreter),
        )
    }

    /// Returns whether `path` has one of this language's extensions.
    pub(super) fn matches(self, path: &Path) -> bool {
        let extension = path.extension().and_then(|extension| extension.to_str());
        extension.is_some_and(|extension| self.extensions.contains(&extension))
    }

    pub(super) fn is_shell(self) -> bool {
        self == SHELL
    }
}

/// Returns whether `path` has the extension of any known language.
pub(super) fn is_source(path: &Path) -> bool {
    LANGUAGES.iter().any(|language| language.matches(path))
}

/// Searches `path` for a program, as a shell in `dir` would.
pub(super) fn find_program(name: &str, dir: &Path, path: &OsStr) -> Option<PathBuf> {
    env::split_paths(path).map(|entry| dir.join(entry).join(name)).find(|path| path.is_file())
}

/// Returns the interpreter in a script's shebang, such as `#!/usr/bin/env python3`.
pub(super) fn interpreter(path: &Path) -> Option<String> {
    const LINE_MAX: u64 = 256;
    let mut line = Vec::new();
    File::open(path).ok()?.take(LINE_MAX).read_to_end(&mut line).ok()?;
    let line = line.split(|byte| *byte == b'\n').next()?.strip_prefix(b"#!")?;
    let line = String::from_utf8_lossy(line).into_owned();
    let names =
        line.split_whitespace().filter(|word| !word.starts_with('-') && !word.contains('='));
    let mut names = names.filter_map(|word| word.rsplit('/').next());
    names.find(|name| *name != "env").map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn detects_language_by_name_or_shebang() {
        let check = |name, expected| assert_eq!(Language::from_tool(name), expected, "{name}");
        check("python3.11", Some(PYTHON));
        check("node", Some(JAVASCRIPT));
        check("nginx", None);
        let dir = tempfile::tempdir().expect("a temporary directory");
        let check = |name: &str, text: &str, expected| {
            let path = dir.path().join(name);
            fs::write(&path, text).expect("write file");
            assert_eq!(Language::from_script(&path), expected, "{text}");
        };
        check("manage", "#!/usr/bin/env python3\nimport os\n", Some(PYTHON));
        check("start", "#!/usr/bin/env -S A=1 ruby -w\n", Some(RUBY));
        check("tool.py", "print(1)\n", Some(PYTHON));
        check("server", "\u{7f}ELF", None);
    }
}
