//! The rules of `.dockerignore`.
//!
//! Unlike in `.gitignore`, every pattern starts at the root, and an exception can include a file
//! of an excluded directory.

use std::path::{Path, PathBuf};

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use synod_spec::resolve_path;

#[derive(Default)]
pub(super) struct DockerIgnore(Vec<IgnoreRule>);

struct IgnoreRule {
    matcher: Gitignore,
    /// The pattern's leading components without wildcards.
    prefix: PathBuf,
    is_exception: bool,
}

impl DockerIgnore {
    /// Skips invalid patterns, which the builder reports.
    pub(super) fn parse(text: &str) -> Self {
        let lines =
            text.trim_start_matches('\u{feff}').lines().filter(|line| !line.starts_with('#'));
        Self(lines.map(str::trim).filter_map(parse_rule).collect())
    }

    /// Takes a path relative to the context. The last matching rule decides.
    pub(super) fn excludes(&self, path: &Path) -> bool {
        let matches = |rule: &&IgnoreRule| {
            let mut paths = path.ancestors().filter(|path| !path.as_os_str().is_empty());
            paths.any(|path| rule.matcher.matched(path, false).is_ignore())
        };
        self.0.iter().rfind(matches).is_some_and(|rule| !rule.is_exception)
    }

    pub(super) fn may_include_below(&self, dir: &Path) -> bool {
        let mut exceptions = self.0.iter().filter(|rule| rule.is_exception);
        exceptions.any(|rule| rule.prefix.starts_with(dir) || dir.starts_with(&rule.prefix))
    }
}

fn parse_rule(line: &str) -> Option<IgnoreRule> {
    let pattern = resolve_path(Path::new("/"), line.strip_prefix('!').unwrap_or(line).trim());
    let pattern = pattern.to_str().filter(|pattern| *pattern != "/")?;
    let prefix =
        pattern.split('/').take_while(|part| !part.contains(['*', '?', '[', '\\'])).collect();
    let glob = pattern.replace('{', "\\{").replace('}', "\\}");
    let matcher = GitignoreBuilder::new(".").add_line(None, &glob).ok()?.build().ok()?;
    Some(IgnoreRule { matcher, prefix, is_exception: line.starts_with('!') })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_follow_dockers_rules() {
        for (rules, path, is_excluded) in [
            ("\n# a\n.", "a", false),
            ("*.md", "a.md", true),
            ("*.md", "docs/a.md", false),
            ("**/*.md", "docs/a.md", true),
            ("**/*.md", "a.md", true),
            (" ./out/ ", "out/a/b", true),
            (".env", ".env", true),
            ("*.{a,b}", "x.a", false),
            ("*\n!src", "src/a", false),
            ("out\n!out/keep", "out/keep", false),
            ("!out/keep\nout", "out/keep", true),
        ] {
            assert_eq!(
                DockerIgnore::parse(rules).excludes(Path::new(path)),
                is_excluded,
                "{rules:?} {path}"
            );
        }
    }

    #[test]
    fn only_directories_with_exceptions_are_scanned() {
        let rules = DockerIgnore::parse("*\n!a/b/*/c");
        let scanned = ["a", "a/b/x", "a/c", "b"].map(|dir| rules.may_include_below(Path::new(dir)));
        assert_eq!(scanned, [true, true, false, false]);
    }
}
