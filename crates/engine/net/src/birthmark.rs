//! Whether a data directory is a copy: one of its files holds that file's own inode and birth time.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use synod_base::{decode_all, encode_to_vec};
use synod_sys::birth::Birth;

const FILE_NAME: &str = "birthmark";
const DRAFT_NAME: &str = ".birthmark";

/// Where a directory comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A mark that is damaged counts as a copy's.
    Copy,
    Original,
    /// It is new, restored, or of a release that made no marks.
    Unmarked,
}

pub(crate) fn read(directory: &Path) -> io::Result<Origin> {
    let mut file = match File::open(directory.join(FILE_NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Origin::Unmarked),
        file => file?,
    };
    let (birth, mut bytes) = (Birth::of(&file)?, Vec::new());
    let noted = file.read_to_end(&mut bytes).ok().and_then(|_| decode_all(&bytes).ok());
    let is_own = noted.is_some_and(|(inode, time_ns)| birth.matches(Birth { inode, time_ns }));
    Ok(if is_own { Origin::Original } else { Origin::Copy })
}

/// Marks the directory as the original.
pub(crate) fn write(directory: &Path) -> io::Result<()> {
    let draft = directory.join(DRAFT_NAME);
    let mut options = File::options();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&draft)?;
    let Birth { inode, time_ns } = Birth::of(&file)?;
    file.write_all(&encode_to_vec(&(inode, time_ns)))?;
    file.sync_all()?;
    fs::rename(draft, directory.join(FILE_NAME))?;
    synod_sys::file::sync_directory(directory)
}
