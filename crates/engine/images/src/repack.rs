//! Turns an unpacked layer, or the data of a service, into an archive.
//!
//! The archive unpacks to the same tree, but its bytes differ from those of the original layer.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{lgetxattr, llistxattr};
use rustix::io::Errno;
use tar::{Builder, EntryType, Header};

use crate::error::at;
use crate::stream::BUFFER_BYTES;

/// The kernel's limit for an extended attribute, and for the list of their names.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

pub(crate) fn repack(layer: &Path, output: &mut dyn Write) -> io::Result<()> {
    pack(&BTreeMap::from([(String::new(), layer.to_owned())]), output)
}

/// Archives each directory under its name. The empty name is the archive's root.
pub(crate) fn pack(
    directories: &BTreeMap<String, PathBuf>,
    output: &mut dyn Write,
) -> io::Result<()> {
    let archive = Builder::new(BufWriter::with_capacity(BUFFER_BYTES, output));
    let mut packer = LayerPacker { archive, links: BTreeMap::new() };
    let packed = directories.iter().try_for_each(|(name, path)| {
        if !name.is_empty() {
            packer.append(path, Path::new(name), &path.metadata().map_err(at(path))?)?;
        }
        packer.append_directory(path, Path::new(name))
    });
    if packed.is_err() {
        // The builder always ends the archive. An invalid header keeps it from looking complete.
        let _ = packer.archive.get_mut().write_all(&[0xff; 512]);
    }
    packed?;
    packer.archive.into_inner()?.flush()
}

struct LayerPacker<'a> {
    archive: Builder<BufWriter<&'a mut dyn Write>>,
    /// The first name of each file with several names, by inode.
    links: BTreeMap<u64, PathBuf>,
}

impl LayerPacker<'_> {
    fn append_directory(&mut self, source: &Path, prefix: &Path) -> io::Result<()> {
        if attributes(source)?.keys().any(|key| key.ends_with(".overlay.opaque")) {
            self.append_whiteout(&prefix.join(".wh..opq"))?;
        }
        for entry in fs::read_dir(source).map_err(at(source))? {
            let entry = entry?;
            let (path, name) = (entry.path(), prefix.join(entry.file_name()));
            let metadata = entry.metadata()?;
            self.append(&path, &name, &metadata).map_err(at(&path))?;
            if metadata.is_dir() {
                self.append_directory(&path, &name)?;
            }
        }
        Ok(())
    }

    fn append(&mut self, path: &Path, name: &Path, metadata: &Metadata) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_metadata(metadata);
        if metadata.file_type().is_socket() {
            return Ok(());
        } else if metadata.file_type().is_char_device() {
            return self.append_whiteout(name);
        } else if metadata.is_symlink() {
            return self.archive.append_link(&mut header, name, fs::read_link(path)?);
        } else if !metadata.is_file() {
            return self.archive.append_data(&mut header, name, io::empty());
        } else if let Some(first) = self.links.get(&metadata.ino()) {
            header.set_entry_type(EntryType::Link);
            header.set_size(0);
            return self.archive.append_link(&mut header, name, first);
        }
        if metadata.nlink() > 1 {
            self.links.insert(metadata.ino(), name.to_owned());
        }
        let records = attributes(path)?;
        self.archive.append_pax_extensions(records.iter().map(|(key, it)| (&**key, &**it)))?;
        self.archive.append_data(&mut header, name, File::open(path)?)
    }

    fn append_whiteout(&mut self, hidden: &Path) -> io::Result<()> {
        let mut name = OsString::from(".wh.");
        name.extend(hidden.file_name());
        let mut header = Header::new_gnu();
        header.set_size(0);
        self.archive.append_data(&mut header, hidden.with_file_name(name), io::empty())
    }
}

/// Returns the extended attributes of a file as PAX records.
fn attributes(path: &Path) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut buffer = vec![0; ATTRIBUTE_BYTES_MAX];
    let length = match llistxattr(path, &mut buffer[..]) {
        Err(Errno::NOTSUP) => 0,
        length => length?,
    };
    let names = String::from_utf8_lossy(&buffer[..length]).into_owned();
    let read = |name: &str| {
        let length = lgetxattr(path, name, &mut buffer[..])?;
        Ok((format!("SCHILY.xattr.{name}"), buffer[..length].to_vec()))
    };
    names.split_terminator('\0').map(read).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;
    use crate::unpack::{ArchiveKind, unpack};

    #[test]
    fn layer_keeps_modes_and_links() {
        let (source, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (source, copy) = (source.path(), copy.path());
        fs::create_dir(source.join("bin")).unwrap();
        fs::write(source.join("bin/tool"), "code").unwrap();
        fs::set_permissions(source.join("bin/tool"), fs::Permissions::from_mode(0o4750)).unwrap();
        fs::hard_link(source.join("bin/tool"), source.join("hard")).unwrap();
        symlink("/bin/tool", source.join("soft")).unwrap();

        let mut archive = Vec::new();
        repack(source, &mut archive).unwrap();
        unpack(&mut &archive[..], copy, ArchiveKind::Layer).unwrap();
        let tool = copy.join("bin/tool").metadata().unwrap();
        assert_eq!((tool.mode() & 0o7777, tool.nlink(), tool.len()), (0o4750, 2, 4));
        assert_eq!(copy.join("soft").read_link().unwrap(), Path::new("/bin/tool"));
    }
}
