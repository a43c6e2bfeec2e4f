//! Stores the console's host name, its single-use sign-in links, and the sessions that links are
//! exchanged for.
//!
//! Each link or session is a file named after the digest of its secret. Grants therefore survive a
//! daemon restart, deleting the file consumes a link, and the directory reveals no secret except
//! the host name.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_api::{ConsoleLink, ConsoleUser};
use synod_sys::file::{Durability, replace};
use synod_sys::random;

const LINK_TTL: Duration = Duration::from_secs(10 * 60);
pub(crate) const SESSION_TTL: Duration = Duration::from_secs(30 * 24 * 3600);

pub(crate) struct GrantStore {
    host: String,
    links: GrantDir,
    sessions: GrantDir,
}

/// A directory of grants of one kind.
struct GrantDir {
    directory: PathBuf,
    ttl: Duration,
}

impl GrantStore {
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        let grant_dir = |name, ttl| {
            let directory = directory.join(name);
            fs::create_dir_all(&directory).map(|()| GrantDir { directory, ttl })
        };
        let (links, sessions) =
            (grant_dir("links", LINK_TTL)?, grant_dir("sessions", SESSION_TTL)?);
        Ok(Self { host: load_or_create_host(&directory.join("host"))?, links, sessions })
    }

    /// Returns the console's host name. It is secret: cookies are not isolated by port, so a local
    /// program that knew the name could make a browser send them.
    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    pub(crate) fn create_link(&self, user: &ConsoleUser, port: u16) -> io::Result<ConsoleLink> {
        let url = format!("http://{}:{port}/?token={}", self.host, self.links.create(user)?);
        Ok(ConsoleLink { url, port, seconds: LINK_TTL.as_secs() })
    }

    /// Consumes a link and returns the new session's secret, or `None` if the token is unknown,
    /// expired or already used.
    pub(crate) fn redeem(&self, token: &str) -> io::Result<Option<String>> {
        let Some(user) = self.links.get(token) else { return Ok(None) };
        // Of concurrent attempts, only one succeeds in deleting the file.
        match fs::remove_file(self.links.path(token)) {
            Ok(()) => self.sessions.create(&user).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn session(&self, secret: &str) -> Option<ConsoleUser> {
        self.sessions.get(secret)
    }

    /// Revokes all links and sessions.
    pub(crate) fn revoke(&self) -> io::Result<()> {
        self.links.remove_if(|_| true)?;
        self.sessions.remove_if(|_| true)
    }
}

impl GrantDir {
    /// Creates a grant and returns its secret.
    fn create(&self, user: &ConsoleUser) -> io::Result<String> {
        self.remove_if(|path| self.is_expired(path))?;
        let secret = random::hex(16)?;
        replace(&self.path(&secret), &serde_json::to_vec(user)?, Durability::Volatile)?;
        Ok(secret)
    }

    fn get(&self, secret: &str) -> Option<ConsoleUser> {
        let path = Some(self.path(secret)).filter(|path| !self.is_expired(path))?;
        serde_json::from_slice(&fs::read(path).ok()?).ok()
    }

    fn remove_if(&self, predicate: impl Fn(&Path) -> bool) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            match predicate(&path).then(|| fs::remove_file(&path)) {
                Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    fn is_expired(&self, path: &Path) -> bool {
        let written = fs::metadata(path).and_then(|file| file.modified());
        // The modification time is in the future if the clock was set back.
        let age = |at: std::time::SystemTime| at.elapsed().unwrap_or_else(|ahead| ahead.duration());
        written.is_ok_and(|at| age(at) > self.ttl)
    }

    fn path(&self, secret: &str) -> PathBuf {
        self.directory.join(digest(secret))
    }
}

/// Returns the first 16 bytes of the text's SHA-256, in hexadecimal.
pub(crate) fn digest(text: &str) -> String {
    synod_base::hex(&synod_crypto::sha256(text.as_bytes())[..16])
}

/// Reads the host name from `path`, or generates and saves a random one.
fn load_or_create_host(path: &Path) -> io::Result<String> {
    const LETTERS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
    let is_valid = |name: &str| name.starts_with("synod-") && name.ends_with(".localhost");
    if let Some(name) = fs::read_to_string(path).ok().filter(|name| is_valid(name.trim())) {
        return Ok(name.trim().to_owned());
    }
    let letters = random::bytes::<10>()?.map(|byte| char::from(LETTERS[usize::from(byte % 32)]));
    let name = format!("synod-{}.localhost", String::from_iter(letters));
    replace(path, name.as_bytes(), Durability::Volatile)?;
    Ok(name)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use synod_api::ConsoleRole;

    use super::*;

    fn token(grants: &GrantStore) -> String {
        let user = ConsoleUser { name: "a guest".into(), role: ConsoleRole::Viewer };
        grants.create_link(&user, 1).unwrap().url.split_once("token=").unwrap().1.to_owned()
    }

    #[test]
    fn link_is_single_use_and_session_survives_restart() {
        let directory = tempfile::tempdir().unwrap();
        let grants = GrantStore::open(directory.path()).unwrap();
        let token = token(&grants);
        assert_eq!(grants.session(&token), None);
        let secret = grants.redeem(&token).unwrap().expect("the first use");
        assert_eq!(grants.redeem(&token).unwrap(), None);
        let next = GrantStore::open(directory.path()).unwrap();
        assert_eq!(next.host(), grants.host());
        assert_eq!(next.session(&secret).map(|user| user.role), Some(ConsoleRole::Viewer));
        next.revoke().unwrap();
        assert_eq!(next.session(&secret), None);
    }

    #[test]
    fn rejects_and_removes_expired_link() {
        let directory = tempfile::tempdir().unwrap();
        let grants = GrantStore::open(directory.path()).unwrap();
        let old = token(&grants);
        let file = fs::File::open(grants.links.path(&old)).unwrap();
        file.set_modified(SystemTime::now() - LINK_TTL - Duration::from_secs(1)).unwrap();
        assert_eq!(grants.redeem(&old).unwrap(), None);
        token(&grants);
        assert!(!grants.links.path(&old).exists());
    }
}
