//! Reads the image store.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use rustix::io::Errno;
use synod_oci::{Digest, ImageConfig, ImageManifest};

use crate::error::{ImageError, Result, at, optional};
use crate::unpack::open_in_root;

const TEXT_BYTES_MAX: u64 = 4 << 20;
const DIRECTORIES: [&str; 8] =
    ["artifacts", "configs", "downloads", "layers", "manifests", "sizes", "tags", "tmp"];

#[derive(Clone, Debug)]
pub struct ImageStore {
    pub(crate) root: PathBuf,
}

#[derive(Clone, Debug)]
pub struct StoredImage {
    /// The digest of the manifest.
    pub digest: Digest,
    pub config: ImageConfig,
    /// Distinct directories in [`ImageStore::layers_directory`], topmost first.
    pub layers: Vec<String>,
    /// The unpacked size in bytes, including shared layers.
    pub size: u64,
}

/// Returns a name that is short enough for 127 of them to fit into the options of a mount.
pub(crate) fn layer_name(diff_id: &Digest) -> &str {
    &diff_id.hex()[..30]
}

impl ImageStore {
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    #[must_use]
    pub fn layers_directory(&self) -> PathBuf {
        self.root.join("layers")
    }

    #[must_use]
    pub fn has_layer(&self, diff_id: &Digest) -> bool {
        self.path("layers", layer_name(diff_id)).is_dir()
    }

    /// Returns an image, or [`ImageError::Missing`] if any part of it is absent.
    pub fn image(&self, digest: &Digest) -> Result<StoredImage> {
        let documents = self.config(digest)?;
        let (_, config) = documents
            .filter(|(_, config)| config.diff_ids.iter().all(|id| self.has_layer(id)))
            .ok_or_else(|| ImageError::Missing(digest.clone()))?;
        let mut seen = BTreeSet::new();
        let names = config.diff_ids.iter().rev().map(layer_name).filter(|name| seen.insert(*name));
        let layers: Vec<_> = names.map(str::to_owned).collect();
        let size = layers.iter().map(|name| self.size(name)).sum();
        Ok(StoredImage { digest: digest.clone(), config, layers, size })
    }

    /// Reads a file from the topmost layer that has it. An absent or deleted file is empty.
    pub fn read_text(&self, image: &StoredImage, path: &str) -> Result<String> {
        let (path, mut bytes) = (Path::new(path), Vec::new());
        for layer in &image.layers {
            let root = File::open(self.path("layers", layer))?.into();
            match open_in_root(&root, path, OFlags::NONBLOCK) {
                Ok(file) => File::from(file).take(TEXT_BYTES_MAX).read_to_end(&mut bytes)?,
                Err(Errno::NOENT) => continue,
                // A whiteout is a device that cannot be opened.
                Err(Errno::NXIO | Errno::NOTDIR) => break,
                Err(error) => return Err(at(path)(error.into()).into()),
            };
            break;
        }
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Returns all complete images.
    pub fn images(&self) -> Result<Vec<StoredImage>> {
        let names = self.list("manifests")?;
        let digests = names.iter().filter_map(|name| Digest::from_hex(name).ok());
        let images = digests.map(|digest| self.image(&digest));
        images.filter(|image| !matches!(image, Err(ImageError::Missing(_)))).collect()
    }

    /// Returns the directory of an artifact.
    pub fn artifact(&self, digest: &Digest) -> Result<PathBuf> {
        let path = self.path("artifacts", digest.hex());
        if path.is_dir() { Ok(path) } else { Err(ImageError::Missing(digest.clone())) }
    }

    pub fn tag(&self, name: &str) -> Result<Option<Digest>> {
        Ok(self.read_tag(Digest::of(name.as_bytes()).hex())?.map(|(_, digest)| digest))
    }

    pub fn tags(&self) -> Result<BTreeMap<String, Digest>> {
        self.list("tags")?.iter().filter_map(|file| self.read_tag(file).transpose()).collect()
    }

    /// Reads a file that holds a digest, a space and a name.
    fn read_tag(&self, file: &str) -> Result<Option<(String, Digest)>> {
        Ok(self.read("tags", file)?.and_then(|bytes| {
            let (digest, name) = str::from_utf8(&bytes).ok()?.split_once(' ')?;
            Some((name.to_owned(), digest.parse().ok()?))
        }))
    }

    pub(crate) fn tag_path(&self, name: &str) -> PathBuf {
        self.path("tags", Digest::of(name.as_bytes()).hex())
    }

    /// Returns an image's configuration and its digest. A damaged document counts as absent.
    pub(crate) fn config(&self, image: &Digest) -> Result<Option<(Digest, ImageConfig)>> {
        let read = |directory, digest: &Digest| -> io::Result<_> {
            Ok(self.read(directory, digest.hex())?.filter(|bytes| Digest::of(bytes) == *digest))
        };
        let Some(manifest) = read("manifests", image)? else { return Ok(None) };
        let digest = ImageManifest::parse(&manifest)?.config.digest;
        let Some(config) = read("configs", &digest)? else { return Ok(None) };
        Ok(Some((digest, ImageConfig::parse(&config)?)))
    }

    /// Returns the size of a layer or an artifact.
    pub(crate) fn size(&self, name: &str) -> u64 {
        fs::read_to_string(self.path("sizes", name)).unwrap_or_default().parse().unwrap_or(0)
    }

    pub(crate) fn path(&self, directory: &str, name: &str) -> PathBuf {
        self.root.join(directory).join(name)
    }

    fn read(&self, directory: &str, name: &str) -> io::Result<Option<Vec<u8>>> {
        let path = self.path(directory, name);
        optional(fs::read(&path)).map_err(at(&path))
    }

    pub(crate) fn list(&self, directory: &str) -> io::Result<BTreeSet<String>> {
        let path = self.root.join(directory);
        let entries = optional(fs::read_dir(&path)).map_err(at(&path))?.into_iter().flatten();
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    /// Creates the store if it is absent, and opens its lock file.
    pub(crate) fn open_lock(&self) -> io::Result<File> {
        for directory in DIRECTORIES {
            // Layers hold setuid programs, which other users must not reach.
            let path = self.root.join(directory);
            DirBuilder::new().recursive(true).mode(0o700).create(&path).map_err(at(&path))?;
        }
        File::create(self.root.join("lock")).map_err(at(&self.root))
    }
}
