//! The images and artifacts in the backup of a cluster of machines.
//!
//! They are a trailer between the snapshot and the root keys. Each blob is its name in hex, its
//! length as eight big-endian bytes, its content, and the SHA-256 of the name and the content.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use synod_crypto::{Sha256, Sha256Digest};
use synod_datadir::DataDir;
use synod_images::Blob;
use synod_oci::Digest;
use synod_sys::file::sync_directory;

use super::trailer;

pub(super) const TRAILER_MAGIC: &[u8; 16] = b"synod-blob-set-1";
const DIRECTORY: &str = "blobs";
const NAME_LEN: usize = 64;
const CHUNK_BYTES: u64 = 1 << 20;

type ByteSink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<()>;

/// Writes the trailer with a server's blobs, and returns its length.
pub(super) fn write_trailer(data_dir: &DataDir, write: ByteSink<'_>) -> Result<u64> {
    let directory = data_dir.path().join(DIRECTORY);
    fs::create_dir_all(&directory)?;
    let mut total = 0;
    for entry in fs::read_dir(&directory)? {
        let Ok(digest) = Digest::from_hex(&entry?.file_name().to_string_lossy()) else { continue };
        let name = digest.hex();
        let path = directory.join(name);
        let mut file = match File::open(&path) {
            // The daemon has just collected this unused blob.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file.with_context(|| format!("cannot read {}", path.display()))?,
        };
        Blob::verify(file.try_clone()?, &digest).with_context(|| {
            format!(
                "cannot back up {}; delete it, and it is copied from another server",
                path.display()
            )
        })?;
        file.rewind()?;
        let len = file.metadata()?.len();
        let header = [name.as_bytes(), &len.to_be_bytes()].concat();
        write(&header)?;
        let checksum = copy(&mut file, name, len, write)?;
        write(&checksum)?;
        total += (header.len() + checksum.len()) as u64 + len;
    }
    let footer = trailer::footer(total, TRAILER_MAGIC);
    write(&footer)?;
    Ok(total + footer.len() as u64)
}

/// The verified blobs of a backup file.
pub(super) struct BackupBlobs {
    file: File,
    /// The name, offset and length of each blob.
    entries: Vec<(String, u64, u64)>,
}

impl BackupBlobs {
    pub(super) fn read(path: &Path, range: Range<u64>) -> Result<Self> {
        let (mut file, mut entries) = (File::open(path)?, Vec::new());
        file.seek(SeekFrom::Start(range.start))?;
        while file.stream_position()? < range.end {
            let (mut name, mut len) = ([0; NAME_LEN], [0; 8]);
            file.read_exact(&mut name)?;
            file.read_exact(&mut len)?;
            let (name, len) =
                (String::from_utf8_lossy(&name).into_owned(), u64::from_be_bytes(len));
            ensure!(Digest::from_hex(&name).is_ok(), "the name of a blob is damaged");
            let offset = file.stream_position()?;
            copy_verified(&mut file, &name, len, &mut |_| Ok(()))?;
            entries.push((name, offset, len));
        }
        Ok(Self { file, entries })
    }

    pub(super) fn count(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn install(&mut self, data_dir: &DataDir) -> Result<()> {
        let directory = data_dir.path().join(DIRECTORY);
        fs::create_dir_all(&directory)?;
        let partial = directory.join(".restoring");
        for (name, offset, len) in &self.entries {
            let mut out = File::create(&partial)?;
            self.file.seek(SeekFrom::Start(*offset))?;
            copy_verified(&mut self.file, name, *len, &mut |bytes| Ok(out.write_all(bytes)?))?;
            out.sync_all()?;
            fs::rename(&partial, directory.join(name))?;
        }
        Ok(sync_directory(&directory)?)
    }
}

/// Copies a blob's content from a backup, and checks it against the checksum that follows it.
fn copy_verified(from: &mut File, name: &str, len: u64, write: ByteSink<'_>) -> Result<()> {
    let (checksum, mut expected) = (copy(from, name, len, write)?, Sha256Digest::default());
    from.read_exact(&mut expected)?;
    ensure!(checksum == expected, "blob {name} is damaged");
    Ok(())
}

fn copy(from: &mut File, name: &str, mut len: u64, write: ByteSink<'_>) -> Result<Sha256Digest> {
    let (mut hash, mut chunk) = (Sha256::default(), Vec::new());
    hash.update(name.as_bytes());
    while len > 0 {
        chunk.resize(len.min(CHUNK_BYTES) as usize, 0);
        from.read_exact(&mut chunk).with_context(|| format!("blob {name} is incomplete"))?;
        hash.update(&chunk);
        write(&chunk)?;
        len -= chunk.len() as u64;
    }
    Ok(hash.finish())
}
