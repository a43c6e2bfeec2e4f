//! Reading all that a data directory holds, for when its cluster has no quorum.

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

/// Why a data directory gives no backup. Nothing was changed in it.
#[derive(Debug, ThisError)]
pub enum SalvageDirectoryError {
    #[error(transparent)]
    Data(#[from] SalvageError),
    #[error("the directory can't be read")]
    Directory(#[from] io::Error),
}

/// The state after the last entry of the log in `path`, whether that entry is committed or not. It takes no lock and
/// writes nothing. While the member runs, a file may go before it is read: then this fails.
///
/// # Errors
/// When the directory is empty, of another release or unreadable, or records of streams are damaged.
pub fn salvage(path: &Path) -> Result<SalvagedBackup, SalvageDirectoryError> {
    let image =
        PageCacheImage { path: path.to_owned(), files: OfflineDirectory::new(path)?.files() };
    Ok(synod_replica::salvage(&synod_replica::ReplicaOptions::default(), image)?)
}

/// The voters that answer where the directory `path` knows them, each with the URL at which it does. Needs a tokio
/// runtime.
///
/// # Errors
/// When the addresses can't be read.
pub async fn reachable_voters(
    path: &Path,
    membership: &Membership,
    security: &JoinSecurity,
) -> io::Result<Vec<(MemberId, String)>> {
    let known = AddressFile::new(path).read()?.unwrap_or_default();
    let mut probes = JoinSet::new();
    for (member, urls) in known.into_iter().filter(|(member, _)| membership.is_voter(*member)) {
        for url in urls {
            let security = security.clone();
            probes.spawn(async move {
                let is_up = synod_net::is_up(member, &host_and_port(&url)?, security).await;
                is_up.then_some((member, url))
            });
        }
    }
    let mut up: Vec<_> = probes.join_all().await.into_iter().flatten().collect();
    up.sort_unstable();
    up.dedup_by_key(|(member, _)| *member);
    Ok(up)
}

/// The directory as the kernel shows it. What is read is written elsewhere, so the disk need not have it.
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
