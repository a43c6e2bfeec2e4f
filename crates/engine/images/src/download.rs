//! A resumable download of one layer.

use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::os::unix::fs::MetadataExt;

use synod_oci::Digest;

use crate::error::{Result, at, verify};
use crate::stream;
use crate::unpack::ensure_space;
use crate::writer::ImageWriter;

#[derive(Debug)]
pub struct Download {
    store: ImageWriter,
    digest: Digest,
    file: File,
    offset: u64,
}

impl ImageWriter {
    /// Opens a blob's download. Waits while another process has it, which may then have added the layer.
    pub fn download(&self, digest: &Digest) -> Result<Download> {
        let path = self.path("downloads", digest.hex());
        loop {
            let file = File::options()
                .read(true)
                .append(true)
                .create(true)
                .open(&path)
                .map_err(at(&path))?;
            file.lock()?;
            let metadata = file.metadata()?;
            if metadata.nlink() > 0 {
                return Ok(Download {
                    store: self.clone(),
                    digest: digest.clone(),
                    file,
                    offset: metadata.len(),
                });
            }
        }
    }
}

impl Download {
    /// Returns the number of bytes that are present.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Discards those bytes.
    pub fn restart(&mut self) -> Result<()> {
        self.offset = 0;
        Ok(self.file.set_len(0)?)
    }

    /// Verifies the blob and adds its layer. The blob is deleted in any case.
    pub fn unpack(mut self, diff_id: &Digest) -> Result<()> {
        self.offset = 0;
        self.file.rewind()?;
        verify(&self.digest, stream::copy(&mut self.file, &mut io::sink())?.0)?;
        self.file.rewind()?;
        self.store.add_layer(&mut self.file, diff_id)
    }
}

impl Write for Download {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        ensure_space(&self.store.root, bytes.len() as u64)?;
        let count = self.file.write(bytes)?;
        self.offset += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        if self.offset == 0 {
            let _ = fs::remove_file(self.store.path("downloads", self.digest.hex()));
        }
    }
}
