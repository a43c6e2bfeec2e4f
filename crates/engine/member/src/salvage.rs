//! Recovers the full state from a data directory whose cluster has lost its quorum.

use std::io;
use std::path::{Path, PathBuf};

use synod_base::{MemberId, Membership};
use synod_net::JoinSecurity;
use synod_replica::{DirectoryImage, ImageReadError, SalvageError, SalvagedBackup};
use synod_wal::FileName;
use thiserror::Error as ThisError;
use tokio::task::JoinSet;

use crate::addresses::AddressFile;
use crate::directory::{OfflineDirectory, read_file};
use crate::url::host_and_port;

/// An error from [`salvage`]. The directory is unchanged.
#[derive(Debug, ThisError)]
pub enum SalvageDirectoryError {
    #[error(transparent)]
    Data(#[from] SalvageError),
    #[error("failed to read the directory")]
    Directory(#[from] io::Error),
}

/// Returns the state after the last log entry in `path`, committed or not. Takes no lock and writes
/// nothing, so it can fail if a running member deletes a file.
///
/// # Errors
/// Fails if the directory is empty, unreadable or from an incompatible release, or if stream
/// records are corrupt.
pub fn salvage(path: &Path) -> Result<SalvagedBackup, SalvageDirectoryError> {
    let image =
        PageCacheImage { path: path.to_owned(), files: OfflineDirectory::new(path)?.files() };
    Ok(synod_replica::salvage(&synod_replica::ReplicaOptions::default(), image)?)
}

/// Returns the voters that respond at the addresses stored in `path`, each with its URL. Needs a
/// tokio runtime.
///
/// # Errors
/// Fails if the address file cannot be read.
pub async fn reachable_voters(
    path: &Path,
    membership: &Membership,
    security: &JoinSecurity,
) -> io::Result<Vec<(MemberId, String)>> {
    let addresses = AddressFile::new(path).read()?.unwrap_or_default();
    let mut probes = JoinSet::new();
    for (member, urls) in addresses.into_iter().filter(|(member, _)| membership.is_voter(*member)) {
        for url in urls {
            let security = security.clone();
            probes.spawn(async move {
                let is_up = synod_net::is_up(member, &host_and_port(&url)?, security).await;
                is_up.then_some((member, url))
            });
        }
    }
    let mut reachable: Vec<_> = probes.join_all().await.into_iter().flatten().collect();
    reachable.sort_unstable();
    reachable.dedup_by_key(|(member, _)| *member);
    Ok(reachable)
}

/// The directory as seen through the page cache. The data is copied elsewhere, so it need not be
/// durable here.
struct PageCacheImage {
    path: PathBuf,
    files: Vec<FileName>,
}

impl DirectoryImage for PageCacheImage {
    fn files(&self) -> Vec<FileName> {
        self.files.clone()
    }

    fn read(&self, file: FileName, offset: u64, len: usize) -> Result<Vec<u8>, ImageReadError> {
        read_file(&self.path, file, offset, len)
    }
}
