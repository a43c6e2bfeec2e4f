//! The blobs on one server's disk.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::body::Body;
use parking_lot::Mutex;
use synod_images::Blob;
use synod_oci::Digest;

use crate::transfer::{blocking, receive};

/// The time for which an unused blob is kept, so that the apply that follows an upload finds it.
const GRACE_PERIOD: Duration = Duration::from_secs(6 * 3600);

/// A directory with one file per blob.
#[derive(Clone, Debug)]
pub(crate) struct BlobDirectory {
    path: PathBuf,
    /// Keeps a file from being renewed between the check of its age and its removal.
    expiry: Arc<Mutex<()>>,
}

/// A file that is removed on drop, unless it was renamed.
struct PartialFile(PathBuf);

impl Drop for PartialFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

impl BlobDirectory {
    pub(crate) fn new(data_dir: &Path) -> io::Result<Self> {
        let path = data_dir.join("blobs");
        DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        Ok(Self { path, expiry: Arc::default() })
    }

    pub(crate) fn open(&self, name: &Digest) -> io::Result<File> {
        File::open(self.path.join(name.hex()))
    }

    /// Restarts a blob's grace period. Returns false if the blob is absent.
    pub(crate) fn renew(&self, name: &Digest) -> bool {
        let _expiry = self.expiry.lock();
        self.open(name).and_then(|file| file.set_modified(SystemTime::now())).is_ok()
    }

    pub(crate) fn list(&self) -> io::Result<BTreeSet<Digest>> {
        let mut names = BTreeSet::new();
        for entry in fs::read_dir(&self.path)? {
            names.extend(Digest::from_hex(&entry?.file_name().to_string_lossy()));
        }
        Ok(names)
    }

    /// Verifies a blob and stores it durably.
    pub(crate) async fn add(&self, name: &Digest, body: Body) -> io::Result<()> {
        let partial = PartialFile(self.path.join(synod_sys::random::hex(8)? + ".partial"));
        receive(body, File::create_new(&partial.0)?, &self.path, name).await?;
        let (directory, path) = (self.path.clone(), self.path.join(name.hex()));
        blocking(move || {
            File::open(&partial.0)?.sync_all()?;
            fs::rename(&partial.0, path)?;
            synod_sys::file::sync_directory(&directory)
        })
        .await
    }

    /// Removes a blob whose file is damaged, so that it is copied or uploaded again.
    pub(crate) fn remove_if_damaged(&self, name: &Digest) -> io::Result<()> {
        let Err(error) = Blob::verify(self.open(name)?, name) else { return Ok(()) };
        tracing::warn!(%name, %error, "removing a damaged blob");
        fs::remove_file(self.path.join(name.hex()))
    }

    /// Returns `roots` and all blobs that the stored documents among them refer to.
    pub(crate) fn reachable(&self, mut roots: Vec<Digest>) -> io::Result<BTreeSet<Digest>> {
        let mut names = BTreeSet::new();
        while let Some(name) = roots.pop() {
            if !names.insert(name.clone()) {
                continue;
            }
            let references = match self.open(&name) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => Blob::references(file?, &name),
            };
            if references.is_err() {
                self.remove_if_damaged(&name)?;
            }
            roots.extend(references?);
        }
        Ok(names)
    }

    /// Removes the files outside `used` whose grace period has ended at `now`.
    pub(crate) fn remove_unused(&self, used: &BTreeSet<Digest>, now: SystemTime) -> io::Result<()> {
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let name = Digest::from_hex(&entry.file_name().to_string_lossy());
            let _expiry = self.expiry.lock();
            let modified = entry.metadata().and_then(|metadata| metadata.modified());
            if !name.is_ok_and(|name| used.contains(&name))
                && modified.is_ok_and(|modified| modified + GRACE_PERIOD < now)
            {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(text: &str) -> (Digest, Body) {
        let name = Digest::of(text.as_bytes());
        let checksum = Digest::of(format!("{}{text}", name.hex()).as_bytes());
        (name, format!("{text}{}", checksum.hex()).into())
    }

    #[tokio::test]
    async fn wrong_content_leaves_no_file() {
        let temp = tempfile::tempdir().unwrap();
        let blobs = BlobDirectory::new(temp.path()).unwrap();
        for body in [document("b").1, Body::empty(), "a".into()] {
            let error = blobs.add(&document("a").0, body).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        }
        assert_eq!(fs::read_dir(&blobs.path).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn only_old_unused_blobs_are_removed() {
        let temp = tempfile::tempdir().unwrap();
        let blobs = BlobDirectory::new(temp.path()).unwrap();
        for (name, body) in ["used", "renewed", "old"].map(document) {
            blobs.add(&name, body).await.unwrap();
            blobs.open(&name).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }
        let [used, renewed] = ["used", "renewed"].map(|text| document(text).0);
        assert!(blobs.renew(&renewed));
        blobs.remove_unused(&[used.clone()].into(), SystemTime::now()).unwrap();
        assert_eq!(blobs.list().unwrap(), [used, renewed].into());
    }
}
