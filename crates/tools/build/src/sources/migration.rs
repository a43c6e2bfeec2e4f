//! The steps that a migration of a database finds by itself.

use std::path::Path;

use super::command::{ParsedCommand, base_name};

/// Tools that migrate and do not say so in a word.
const TOOLS: [&str; 7] = ["alembic", "atlas", "dbmate", "flyway", "goose", "liquibase", "sqitch"];

/// Where they keep their steps, beside directories that are called after migrations.
const DIRS: [&str; 3] = ["alembic", "changelog", "drizzle"];

const KEYWORD: &str = "migrat";

/// Whether the command migrates, as `alembic upgrade head`, `rails db:migrate` and `python3 migrate.py` do.
pub(super) fn migrates(command: &ParsedCommand) -> bool {
    let mut words = command.words.iter().map(|word| base_name(word));
    words.next().is_some_and(|program| TOOLS.contains(&program) || program.contains(KEYWORD))
        || words.any(|word| word.contains(KEYWORD))
        || command.words.windows(2).any(|pair| pair == ["db", "upgrade"])
}

/// Whether a file is one of its steps. `path` is relative to where the command runs.
pub(super) fn is_step(path: &Path) -> bool {
    let dirs = path.parent().into_iter().flat_map(Path::components);
    let mut names = dirs.map(|dir| dir.as_os_str().to_string_lossy());
    names.any(|name| name.contains(KEYWORD) || DIRS.contains(&&*name))
}
