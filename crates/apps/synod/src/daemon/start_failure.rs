//! Why a daemon could not start, with the code that explains it.

use std::time::Duration;

use anyhow::Result;
use synod_member::OpenError;
use synod_sys::lock::{self, LockFile};

use crate::data_dir::DataDir;
use crate::launch::DirectoryHeld;
use crate::outcome::{Exit, Failure};
use crate::store_choice::StoreChoice;

/// How often the lock is tried: who only looks whether it is held, holds it for that moment.
const TRIES: u32 = 20;
const AGAIN: Duration = Duration::from_millis(5);

/// Takes the directory for a daemon.
pub(crate) fn lock(data_dir: &DataDir) -> Result<LockFile> {
    acquire(data_dir, "daemon", "use it, or end it with `synod daemon stop`")
}

/// Takes the directory for `synod server`.
pub(crate) fn lock_for_member(data_dir: &DataDir) -> Result<LockFile> {
    acquire(data_dir, "member or daemon", "each member needs its own --data-dir")
}

fn acquire(data_dir: &DataDir, rival: &str, remedy: &str) -> Result<LockFile> {
    let mut tries = 1;
    loop {
        match LockFile::acquire(&data_dir.lock()) {
            Ok(lock) => return Ok(lock),
            Err(lock::Error::Held { .. }) if tries < TRIES => {
                tries += 1;
                std::thread::sleep(AGAIN);
            }
            Err(lock::Error::Held { holder, .. }) => {
                let dir = data_dir.path().display();
                let message =
                    format!("another {rival}, {holder}, holds {dir}; {remedy} [SYN-0003]");
                return Err(DirectoryHeld(message).into());
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// What else a daemon writes when it starts, at most.
const MORE_BYTES: u64 = 1 << 20;

/// Says why the directory's own store does not work, if it has stopped or has no room for what it goes on with: on a
/// full disk it waits for some.
pub(crate) fn store(data_dir: &DataDir, error: anyhow::Error) -> anyhow::Error {
    let is_busy = match error.chain().find_map(|cause| cause.downcast_ref()) {
        Some(synod_store::Error::Stopped { .. }) => {
            return Failure::new(Exit::Failed, format!("{error:#} [SYN-0009]")).into();
        }
        cause => matches!(cause, Some(synod_store::Error::Busy)),
    };
    let options = synod_member::Options::new(data_dir.store());
    let (path, needed) = (options.data_dir, options.replica.segment_bytes.into());
    if !is_busy
        || !matches!(StoreChoice::of(data_dir), Ok(StoreChoice::Own))
        || synod_sys::file::has_room(&path, needed + MORE_BYTES)
    {
        return error;
    }
    open(OpenError::Full { path, needed })
}

/// Says what is wrong with the store.
pub(crate) fn open(error: OpenError) -> anyhow::Error {
    let code = match &error {
        OpenError::Full { .. } => {
            let message = format!(
                "{error}; make room, or name a directory elsewhere with --data-dir [SYN-0009]"
            );
            return Failure::new(Exit::Failed, message).into();
        }
        // These errors name their own remedies.
        OpenError::Diverged(_) | OpenError::Party { .. } => {
            return Failure::new(Exit::Failed, format!("{:#}", anyhow::Error::new(error))).into();
        }
        OpenError::Lock(lock::Error::Held { .. }) => "SYN-0003",
        OpenError::Data { .. } => "SYN-0004",
        _ => "SYN-0009",
    };
    let exit = if code == "SYN-0003" { Exit::Conflict } else { Exit::Failed };
    let chain = format!("{:#}", anyhow::Error::new(error));
    Failure::new(exit, format!("the store cannot be opened: {chain} [{code}]")).into()
}
