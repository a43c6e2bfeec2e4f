//! The test program. It plays every part, and writes its start, its signals and its end into a journal.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use super::history::{Ms, now};
use super::project::{BUILT, SOURCE, Version};
use super::step::{Part, Project};

/// The first argument, by which this program knows that it is to play a part.
pub(crate) const PLAY: &str = "play";

/// The variable that names the journal. In `run`, a file that changes would replace the service.
pub(super) const JOURNAL: &str = "TORTURE_JOURNAL";

/// The variable with the number of the command that a build or a check belongs to.
pub(super) const COMMAND: &str = "TORTURE_COMMAND";

pub(super) const BUILD_MS: Ms = 2000;
const TASK_MS: Ms = 1200;
const CHECK_MS: Ms = 2000;
/// From TERM to the exit.
const ENDING_MS: Ms = 700;

/// What a check exits with, and no command of Synod.
pub(super) const CHECK_CODE: u8 = 42;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) at: Ms,
    pub(super) pid: u32,
    pub(super) event: Event,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Event {
    Ended(u8),
    /// A service listens from now on, unless its version is broken.
    Started(Start),
    Term,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Start {
    pub(super) project: Project,
    pub(super) part: Part,
    pub(super) version: Version,
    pub(super) command: Option<usize>,
    /// Whether another process had its directory or its port.
    pub(super) is_second_owner: bool,
}

/// The arguments are project, part, and a version or the file that holds one.
pub(crate) fn play(arguments: &[String]) -> anyhow::Result<ExitCode> {
    let [project, part, version] = arguments else { anyhow::bail!("{PLAY} PROJECT PART VERSION") };
    let project = serde_json::from_value(project.as_str().into())?;
    let part = serde_json::from_value(part.as_str().into())?;
    let version: Version =
        fs::read_to_string(version).unwrap_or_else(|_| version.clone()).parse()?;
    if part == Part::Build
        && fs::read_to_string(BUILT).is_ok_and(|built| built == version.to_string())
    {
        return Ok(ExitCode::SUCCESS);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let code = runtime.block_on(live(project, part, version))?;
    note(Event::Ended(code))?;
    Ok(ExitCode::from(code))
}

async fn live(project: Project, part: Part, version: Version) -> anyhow::Result<u8> {
    let (mut term, mut fail) =
        (signal(SignalKind::terminate())?, signal(SignalKind::user_defined1())?);
    let is_broken = version.is_broken && part != Part::Build;
    let data = (part == Part::Db).then(open_data).transpose()?;
    let mut is_second_owner = data.as_ref().is_some_and(|data| data.try_lock().is_err());
    if Part::SERVICES.contains(&part) && !is_broken {
        match TcpListener::bind(format!("127.0.0.1:{}", std::env::var("PORT")?)).await {
            Ok(listener) => {
                drop(tokio::spawn(async move { while listener.accept().await.is_ok() {} }));
            }
            Err(_) => is_second_owner = true,
        }
    }
    let command = std::env::var(COMMAND).ok().and_then(|number| number.parse().ok());
    note(Event::Started(Start { project, part, version, command, is_second_owner }))?;
    if is_broken || is_second_owner {
        return Ok(1);
    }
    tokio::select! {
        _ = term.recv() => note(Event::Term)?,
        _ = fail.recv() => return Ok(1),
        code = work(part, version) => return code,
    }
    let mut ending = std::pin::pin!(last(ENDING_MS));
    loop {
        tokio::select! {
            _ = term.recv() => note(Event::Term)?,
            () = &mut ending => return Ok(143),
        }
    }
}

async fn work(part: Part, version: Version) -> anyhow::Result<u8> {
    match part {
        Part::Api | Part::Db | Part::Web => std::future::pending().await,
        Part::Build => {
            last(BUILD_MS).await;
            let draft = format!(".{SOURCE}.{}", std::process::id());
            fs::write(&draft, version.to_string())?;
            fs::rename(draft, BUILT)?;
        }
        Part::Check => last(CHECK_MS).await,
        Part::Migrate => last(TASK_MS).await,
    }
    Ok(if part == Part::Check { CHECK_CODE } else { 0 })
}

/// Stands for the time that real work takes.
async fn last(ms: Ms) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

fn open_data() -> anyhow::Result<File> {
    let data = Path::new("data");
    fs::create_dir_all(data)?;
    Ok(File::create(data.join("owner.db"))?)
}

fn note(event: Event) -> anyhow::Result<()> {
    let line = serde_json::to_string(&Entry { at: now(), pid: std::process::id(), event })? + "\n";
    let journal = std::env::var_os(JOURNAL).with_context(|| format!("{JOURNAL} is not set"))?;
    Ok(File::options().append(true).open(journal)?.write_all(line.as_bytes())?)
}
