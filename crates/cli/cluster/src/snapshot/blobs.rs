//! The images and artifacts in the backup of a cluster of machines.
//!
//! They are a trailer between the snapshot and the root keys. Each blob is its SHA-256 in hex, its
//! length as eight big-endian bytes, and its content.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use synod_crypto::Sha256;
use synod_datadir::DataDir;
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
        let name = entry?.file_name();
        let Some(name) = name.to_str().filter(|name| is_name(name)) else { continue };
        let path = directory.join(name);
        let mut file = match File::open(&path) {
            // The daemon has just collected this unused blob.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let len = file.metadata()?.len();
        let header = [name.as_bytes(), &len.to_be_bytes()].concat();
        write(&header)?;
        copy_verified(&mut file, name, len, write)
            .with_context(|| format!("cannot back up {}", path.display()))?;
        total += header.len() as u64 + len;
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
            ensure!(is_name(&name), "the name of a blob is damaged");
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

fn is_name(text: &str) -> bool {
    text.len() == NAME_LEN && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn copy_verified(from: &mut File, name: &str, mut len: u64, write: ByteSink<'_>) -> Result<()> {
    let (mut hash, mut chunk) = (Sha256::default(), Vec::new());
    while len > 0 {
        chunk.resize(len.min(CHUNK_BYTES) as usize, 0);
        from.read_exact(&mut chunk).with_context(|| format!("blob {name} is incomplete"))?;
        hash.update(&chunk);
        write(&chunk)?;
        len -= chunk.len() as u64;
    }
    ensure!(synod_base::hex(&hash.finish()) == name, "blob {name} is damaged");
    Ok(())
}
