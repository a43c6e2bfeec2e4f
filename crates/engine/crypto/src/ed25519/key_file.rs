//! A signing key in a file: PKCS#8 in PEM, as `openssl genpkey -algorithm ed25519` writes it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;

use super::SigningKey;
use crate::pem::pem;

/// The bytes before the seed (RFC 8410 §7): version 0, the algorithm 1.3.101.112, and the headers
/// of two nested octet strings. DER allows no other bytes for a key without attributes.
const PKCS8_PREFIX: [u8; 16] =
    [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// A key file has 119 bytes. The limit prevents an endless read from a wrong path, such as a
/// device.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// A key file could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    #[error(
        "{} exists already, and a key is never overwritten; give `synod keygen` another path",
        path.display()
    )]
    Exists { path: PathBuf },
    #[error(
        "{} holds no ed25519 private key (PKCS#8 in PEM, without a password); `synod keygen` makes one",
        path.display()
    )]
    Invalid { path: PathBuf },
    #[error("can't read the key file {} (`synod keygen` makes one)", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(
        "can't write the key file {} (`synod keygen` needs a directory that it may write to)",
        path.display()
    )]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

impl SigningKey {
    /// # Errors
    /// Fails if the file is unreadable or does not contain an ed25519 private key.
    pub fn read(path: &Path) -> Result<Self, KeyFileError> {
        let mut text = Vec::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut text))
            .map_err(|source| KeyFileError::Read { path: path.into(), source })?;
        Self::from_pem(&text).ok_or_else(|| KeyFileError::Invalid { path: path.into() })
    }

    /// Durably writes the key to a new file that only this user can read.
    ///
    /// # Errors
    /// Fails if `path` exists, in which case it is left unchanged, or if the write fails.
    pub fn write_new(&self, path: &Path) -> Result<(), KeyFileError> {
        create_private_file(path, &pem("PRIVATE KEY", &self.to_pkcs8())).map_err(|source| {
            match source.kind() {
                io::ErrorKind::AlreadyExists => KeyFileError::Exists { path: path.into() },
                _ => KeyFileError::Write { path: path.into(), source },
            }
        })
    }

    pub(crate) fn to_pkcs8(&self) -> Vec<u8> {
        [&PKCS8_PREFIX, self.seed()].concat()
    }

    fn from_pem(text: &[u8]) -> Option<Self> {
        let der = PrivatePkcs8KeyDer::from_pem_slice(text).ok()?;
        let seed = der.secret_pkcs8_der().strip_prefix(&PKCS8_PREFIX)?;
        seed.try_into().ok().map(Self::from_seed)
    }
}

fn create_private_file(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    let written = file
        .write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .and_then(|()| path.parent().map_or(Ok(()), synod_sys::file::sync_directory));
    if written.is_err() {
        // A partial file would make the next attempt fail.
        let _ = fs::remove_file(path);
    }
    written
}
