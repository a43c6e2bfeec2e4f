//! The form in which images and artifacts move between machines.
//!
//! A *blob* is a manifest, a configuration, a layer or an artifact, and is named by the digest that
//! the image store uses for it. Its file holds the document or a gzipped archive, followed by the
//! SHA-256 of the name and those bytes. The name alone cannot verify a layer, because the store
//! does not keep the original archive.

use std::fs::{self, File};
use std::io::{self, Read, Seek, Take, Write};
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use synod_oci::{Digest, ImageConfig, ImageManifest};

use crate::artifact::pack;
use crate::error::{ImageError, Result, at, verify};
use crate::helper::repack_as_owner;
use crate::store::{ImageStore, layer_name};
use crate::stream;
use crate::unpack::{ArchiveKind, DISK_FULL, ensure_space};
use crate::writer::ImageWriter;

/// The length of a digest in hexadecimal.
const CHECKSUM_BYTES: u64 = 64;
const DOCUMENT_BYTES_MAX: u64 = 4 << 20;

/// A blob whose checksum is correct.
#[derive(Debug)]
pub struct Blob {
    name: Digest,
    content: Take<File>,
}

impl Blob {
    /// Reads the whole file, and fails if it is damaged or holds another blob.
    pub fn verify(mut file: File, name: &Digest) -> Result<Self> {
        let length = file.metadata()?.len().saturating_sub(CHECKSUM_BYTES);
        let expected = checksum(&file, name, length)?;
        let mut stored = Vec::new();
        file.read_to_end(&mut stored)?;
        if stored != expected.hex().as_bytes() {
            return Err(ImageError::Invalid(format!("blob {} is damaged", name.short())));
        }
        file.rewind()?;
        Ok(Self { name: name.clone(), content: file.take(length) })
    }

    /// Returns the blobs that a manifest or a configuration refers to. An archive is not read.
    pub fn references(mut file: File, name: &Digest) -> Result<Vec<Digest>> {
        let mut magic = [0; 2];
        file.read_exact(&mut magic)?;
        if magic == [0x1f, 0x8b] {
            return Ok(Vec::new());
        }
        let document = Self::verify(file, name)?.into_document()?;
        match ImageManifest::parse(&document) {
            Ok(manifest) => Ok(vec![manifest.config.digest]),
            Err(_) => Ok(ImageConfig::parse(&document)?.diff_ids),
        }
    }

    pub fn into_document(self) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.content.take(DOCUMENT_BYTES_MAX).read_to_end(&mut bytes)?;
        verify(&self.name, Digest::of(&bytes))?;
        Ok(bytes)
    }

    /// Fails if writing `size` more bytes of a blob to `directory` would nearly fill the disk.
    pub fn check_space(directory: &Path, size: u64) -> io::Result<()> {
        ensure_space(directory, size)
    }

    /// Also checks the text, because the errors of the unpacking process have no kind.
    #[must_use]
    pub fn is_space_error(error: &io::Error) -> bool {
        error.kind() == io::ErrorKind::StorageFull || error.to_string().contains(DISK_FULL)
    }
}

/// Leaves the file's position at `length`.
fn checksum(mut file: &File, name: &Digest, length: u64) -> io::Result<Digest> {
    file.rewind()?;
    let mut input = name.hex().as_bytes().chain(file.take(length));
    Ok(stream::copy(&mut input, &mut io::sink())?.0)
}

impl ImageStore {
    /// Returns the blobs that make up an image or an artifact.
    pub fn blob_names(&self, root: &Digest) -> Result<Vec<Digest>> {
        let mut names = vec![root.clone()];
        if let Some((digest, config)) = self.config(root)? {
            names.push(digest);
            names.extend(config.diff_ids);
        }
        Ok(names)
    }
}

impl ImageWriter {
    /// Creates a file on the store's disk that is deleted when it is closed.
    pub fn temp_file(&self) -> io::Result<File> {
        File::create_new(&self.temp_path()?.0).map_err(at(&self.root))
    }

    /// Writes a blob to a temporary file. An artifact is packed from its `source`, because
    /// instances may have written to the stored copy.
    pub fn export_blob(&self, name: &Digest, source: Option<&Path>) -> Result<File> {
        let mut file = self.temp_file()?;
        let documents = ["manifests", "configs"].map(|kind| self.path(kind, name.hex()));
        if let Some(path) = documents.iter().find(|path| path.exists()) {
            file.write_all(&fs::read(path).map_err(at(path))?)?;
        } else {
            let mut archive = GzEncoder::new(&file, Compression::fast());
            match source {
                Some(source) if pack(source, &mut archive)?.0 == *name => {}
                Some(source) => {
                    let message = format!("{} has just changed; try again", source.display());
                    return Err(ImageError::Invalid(message));
                }
                None => repack_as_owner(&self.path("layers", layer_name(name)), &mut archive)?,
            }
            archive.finish()?;
        }
        let checksum = checksum(&file, name, file.metadata()?.len())?;
        file.write_all(checksum.hex().as_bytes())?;
        file.rewind()?;
        Ok(file)
    }

    pub fn import_artifact(&self, Blob { name, mut content }: Blob) -> Result<()> {
        let mut archive = stream::decompress(&mut content)?;
        let tree = self.stage(ArchiveKind::Plain, &mut |pipe| stream::copy(&mut archive, pipe))?;
        verify(&name, tree.digest.clone())?;
        Ok(self.commit(&tree, "artifacts", name.hex())?)
    }

    pub fn import_layer(&self, Blob { name, mut content }: Blob) -> Result<()> {
        let mut archive = stream::decompress(&mut content)?;
        let tree = self.stage(ArchiveKind::Layer, &mut |pipe| stream::copy(&mut archive, pipe))?;
        Ok(self.commit(&tree, "layers", layer_name(&name))?)
    }
}
