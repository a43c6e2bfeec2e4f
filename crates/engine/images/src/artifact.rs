//! Packs a directory so that its digest depends only on names, contents and execute bits.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use synod_oci::Digest;
use tar::{Builder, EntryType, Header};

use crate::error::{ImageError, Result, at};
use crate::stream::HashingWriter;
use crate::unpack::ArchiveKind;
use crate::writer::ImageWriter;

impl ImageWriter {
    /// Stores a copy of `directory`, and returns its digest.
    pub fn pack_artifact(&self, directory: &Path) -> Result<Digest> {
        if self.root.canonicalize()?.starts_with(directory.canonicalize().map_err(at(directory))?) {
            let message = format!(
                "{} contains Synod's data directory; move one of them",
                directory.display()
            );
            return Err(ImageError::Invalid(message));
        }
        let (digest, _) = pack(directory, &mut io::sink())?;
        if self.artifact(&digest).is_ok() {
            return Ok(digest);
        }
        let tree = self.stage(ArchiveKind::Plain, &mut |pipe| pack(directory, pipe))?;
        self.commit(&tree, "artifacts", tree.digest.hex())?;
        Ok(tree.digest)
    }
}

pub(crate) fn pack(directory: &Path, output: &mut dyn Write) -> io::Result<(Digest, u64)> {
    let mut archive = Builder::new(HashingWriter::new(output));
    append_directory(&mut archive, directory, Path::new(""))?;
    Ok(archive.into_inner()?.finish())
}

fn append_directory(
    archive: &mut Builder<HashingWriter>,
    source: &Path,
    prefix: &Path,
) -> io::Result<()> {
    let mut entries = fs::read_dir(source).map_err(at(source))?.collect::<io::Result<Vec<_>>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let (path, name) = (entry.path(), prefix.join(entry.file_name()));
        let metadata = entry.metadata().map_err(at(&path))?;
        let mut header = Header::new_gnu();
        header.set_mode(if metadata.permissions().mode() & 0o100 == 0 { 0o644 } else { 0o755 });
        header.set_size(0);
        if metadata.is_dir() {
            header.set_entry_type(EntryType::Directory);
            archive.append_data(&mut header, &name, io::empty())?;
            append_directory(archive, &path, &name)?;
        } else if metadata.is_symlink() {
            header.set_entry_type(EntryType::Symlink);
            archive.append_link(&mut header, &name, fs::read_link(&path)?)?;
        } else if metadata.is_file() {
            header.set_size(metadata.len());
            let mut content = File::open(&path).map_err(at(&path))?.take(metadata.len());
            archive.append_data(&mut header, &name, &mut content)?;
            if content.limit() > 0 {
                return Err(at(&path)(io::Error::other(
                    "the file changed while it was read; try again",
                )));
            }
        }
    }
    Ok(())
}
