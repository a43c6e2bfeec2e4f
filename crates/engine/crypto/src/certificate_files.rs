//! A certificate in files that somebody else renews.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::Error;
use crate::pem::certificates_in;
use crate::provider::provider;

/// How long files are taken to be as they were. They are small and looked at while a client waits, but
/// not for each of many that come at once.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Shows the certificate that the files hold at the time, so that a new one needs no restart. What can't
/// be used, as when only one of the two is written yet, changes nothing.
#[derive(Debug)]
pub(crate) struct CertificateFiles {
    certificate: PathBuf,
    key: PathBuf,
    read: Mutex<Read>,
}

/// What the files held when they were good, and how they looked last.
#[derive(Debug)]
struct Read {
    pair: Arc<CertifiedKey>,
    looks: Looks,
    looked_at: Instant,
}

/// Time of change and length of both files, where they are there.
type Looks = [Option<(SystemTime, u64)>; 2];

impl CertificateFiles {
    /// Certificates, leaf first, and their key (PEM).
    pub(crate) fn open(certificate: &Path, key: &Path) -> Result<Self, Error> {
        let looks = look(certificate, key);
        let pair = Arc::new(load(certificate, key)?);
        let read = Mutex::new(Read { pair, looks, looked_at: Instant::now() });
        Ok(Self { certificate: certificate.into(), key: key.into(), read })
    }

    fn at(&self, now: Instant) -> Arc<CertifiedKey> {
        let mut read = self.read.lock().unwrap_or_else(PoisonError::into_inner);
        if now.saturating_duration_since(read.looked_at) >= LOOK_INTERVAL {
            read.looked_at = now;
            // Before they are read: what is written meanwhile is a change for the next time.
            let looks = look(&self.certificate, &self.key);
            if looks != read.looks {
                read.looks = looks;
                self.renew(&mut read.pair);
            }
        }
        Arc::clone(&read.pair)
    }

    fn renew(&self, pair: &mut Arc<CertifiedKey>) {
        let file = self.certificate.display();
        match load(&self.certificate, &self.key) {
            Ok(new) => {
                *pair = Arc::new(new);
                tracing::info!(%file, "a new certificate is shown from now on");
            }
            Err(error) => {
                let reason = std::error::Error::source(&error).map(ToString::to_string);
                tracing::warn!(%file, %error, reason, "the new certificate can't be used; the old one stays");
            }
        }
    }
}

impl ResolvesServerCert for CertificateFiles {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.at(Instant::now()))
    }
}

impl ResolvesClientCert for CertificateFiles {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.at(Instant::now()))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn look(certificate: &Path, key: &Path) -> Looks {
    [certificate, key].map(|path| {
        let metadata = std::fs::metadata(path).ok()?;
        Some((metadata.modified().ok()?, metadata.len()))
    })
}

pub(crate) fn load(certificate: &Path, key: &Path) -> Result<CertifiedKey, Error> {
    let read = |path: &Path| {
        std::fs::read(path).map_err(|source| Error::File { path: path.into(), source })
    };
    let certificates = certificates_in(&read(certificate)?)?;
    let key =
        PrivateKeyDer::from_pem_slice(&read(key)?).map_err(Error::invalid("the private key"))?;
    CertifiedKey::from_der(certificates, key, &provider())
        .map_err(Error::invalid("the certificate"))
}

#[cfg(test)]
mod tests {
    use synod_base::{ClusterId, MemberId};

    use super::*;
    use crate::{ClusterCa, MemberKey};

    #[test]
    fn a_new_certificate_is_shown_once_it_is_whole() {
        let directory = tempfile::tempdir().unwrap();
        let [certificate, key, new] =
            ["certificate", "key", "new"].map(|name| directory.path().join(name));
        let authority = ClusterCa::create(ClusterId::new(1)).unwrap();
        // Names of different lengths, since the clock of files may not tell two writes apart.
        let issue = |host: &str, path: &Path| {
            let key = MemberKey::create().unwrap();
            let issued = authority.issue(MemberId::new(1), &key.request().unwrap(), &[host.into()]);
            let credentials = key.with_certificates(issued.unwrap()).unwrap();
            credentials.save(path).unwrap();
            credentials.certificates()
        };
        let old = issue("old", &certificate);
        std::fs::copy(&certificate, &key).unwrap();
        let files = CertificateFiles::open(&certificate, &key).unwrap();
        let start = files.read.lock().unwrap().looked_at;
        let shown = |seconds| files.at(start + Duration::from_secs(seconds)).cert.clone();

        let renewed = issue("renewed.example", &new);
        std::fs::copy(&new, &certificate).unwrap();
        assert_eq!(shown(1), old, "the key is not there yet");
        std::fs::write(&key, "half a k").unwrap();
        assert_eq!(shown(2), old, "the key is half written");
        std::fs::copy(&new, &key).unwrap();
        assert_eq!(shown(2), old, "it was looked at just now");
        assert_eq!(shown(3), renewed);
        std::fs::remove_file(&key).unwrap();
        assert_eq!(shown(4), renewed);
    }
}
