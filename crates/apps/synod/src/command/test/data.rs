//! Chooses the `data` on which a test runs.

use anyhow::{Context, Result};
use synod_manifest::App;
use tempfile::TempDir;

use super::TestArgs;
use crate::command::Session;
use crate::command::isolation::{
    DataCopy, RealApp, refuse_references, resolve, temporary_directory,
};
use crate::data_dir::DataDir;
use crate::outcome::{Exit, Failure};
use crate::{surroundings, test_only};

const CANNOT_ISOLATE: &str = "cannot test on a copy of the data (--in-place uses the real data)";

/// Gives the app a copy of its `data` if the data directory is one for tests. The copy lasts as long
/// as the returned directory.
pub(super) fn prepare(
    session: &Session,
    args: &TestArgs,
    real: &RealApp,
    app: &mut App,
) -> Result<Option<TempDir>> {
    let Session { data_dir, terminal } = session;
    let own = resolve(data_dir.path());
    let is_default = DataDir::resolve(None).is_ok_and(|default| resolve(default.path()) == own);
    let is_isolated = !is_default && test_only::mark(data_dir, &app.name)? && !args.in_place;
    let dir = temporary_directory("synod-test-")?;
    let mut copy = DataCopy::new(dir.path(), app, data_dir.path());
    let mut directories = copy.directories();
    if !is_isolated {
        let (_, busy) = copy.lock()?;
        if let Some(directory) = busy.first() {
            let message = format!(
                "another process uses {}, and this test would run on it; nothing was started. A \
                 test with a new --data-dir, and without --in-place, gets its own data",
                directory.display()
            );
            return Err(Failure::new(Exit::Conflict, message).into());
        }
        if !args.in_place && directories.iter().any(|dir| real.data.contains(dir) && dir.exists()) {
            terminal.say(
                "warning: this test uses the app's real data and events; a test with a new \
                 --data-dir uses a copy of the data",
            );
        }
        return Ok(None);
    }
    let needs_copy = !directories.is_empty();
    directories.extend(real.data.iter().filter(|dir| !dir.starts_with(&own)).cloned());
    let caller = surroundings::gather(app, &terminal.hushed())?;
    refuse_references(app, &caller, &directories, &args.allow).context(CANNOT_ISOLATE)?;
    if !needs_copy {
        return Ok(None);
    }
    terminal.say(&match copy.save(&args.allow).context(CANNOT_ISOLATE)?.first() {
        Some(busy) => format!("{} is in use, so the test starts with empty data", busy.display()),
        None => "the test runs on a temporary copy of the data; --in-place uses the real data"
            .to_owned(),
    });
    copy.reset()?;
    copy.redirect(app);
    Ok(Some(dir))
}
