//! Detects database migrations and their step files.

use std::path::Path;

use super::command::{ParsedCommand, base_name};

/// Migration tools whose command line may lack `KEYWORD`.
const TOOLS: [&str; 7] = ["alembic", "atlas", "dbmate", "flyway", "goose", "liquibase", "sqitch"];

/// Step directories whose name lacks `KEYWORD`.
const DIRS: [&str; 3] = ["alembic", "changelog", "drizzle"];

const KEYWORD: &str = "migrat";

/// Returns whether the command migrates, as `alembic upgrade head`, `rails db:migrate` and
/// `python3 migrate.py` do.
pub(super) fn migrates(command: &ParsedCommand) -> bool {
    let mut words = command.words.iter().map(|word| base_name(word));
    words.next().is_some_and(|program| TOOLS.contains(&program) || program.contains(KEYWORD))
        || words.any(|word| word.contains(KEYWORD))
        || command.words.windows(2).any(|pair| pair == ["db", "upgrade"])
}

/// Returns whether a file is a migration step. `path` is relative to the command's directory.
pub(super) fn is_step(path: &Path) -> bool {
    let dirs = path.parent().into_iter().flat_map(Path::components);
    let mut names = dirs.map(|dir| dir.as_os_str().to_string_lossy());
    names.any(|name| name.contains(KEYWORD) || DIRS.contains(&&*name))
}
