//! Who asks: the token that each instance is given, with which it reaches what its app has in Synod.
//!
//! A token is a MAC over who the instance is. So the next daemon knows those that it takes up without having kept
//! them, and nobody can make one who can't read the key. It opens something only while its instance is there.
//!
//! A command that tests an app has a token of the whole app: instances may come and go meanwhile. That token names
//! the command's process and expires with it, so it is useless for a later app of the same name.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};

use synod_base::hex;
use synod_crypto::HmacKey;
use synod_sys::file::{Durability, replace};
use synod_sys::process::{self, Process};
use tokio::sync::watch;

const KEY_BYTES: usize = 32;

/// The tokens of a node's instances. Clones are the same.
#[derive(Clone)]
pub struct Passes(Arc<Shared>);

struct Shared {
    url: String,
    key: HmacKey,
    boot: String,
    holders: RwLock<HashMap<Vec<u8>, Arc<Holder>>>,
    /// Whether every instance that runs is known.
    are_complete: watch::Sender<bool>,
}

/// The instance that a token was given to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    pub app: String,
    pub service: String,
    /// Its id.
    pub instance: String,
}

/// The right of an instance to ask, until this is dropped.
pub(crate) struct Pass {
    passes: Passes,
    token: String,
}

impl Passes {
    /// For instances that ask at `url`. The key is in `pass.key` of the data directory, and made where it is missing.
    ///
    /// # Errors
    /// When the key can be neither read nor made.
    pub fn new(data_dir: &Path, url: String) -> io::Result<Self> {
        let path = data_dir.join("pass.key");
        let key = match fs::read(&path) {
            Ok(key) if key.len() == KEY_BYTES => key,
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {
                let key = synod_sys::random::bytes::<KEY_BYTES>()?;
                replace(&path, &key, Durability::Durable)?;
                key.into()
            }
        };
        let (holders, are_complete) = Default::default();
        let key = HmacKey::new(&key);
        let boot = process::boot_id().unwrap_or_default();
        Ok(Self(Arc::new(Shared { url, key, boot, holders, are_complete })))
    }

    /// The instance that has this token, if it is there.
    #[must_use]
    pub fn holder(&self, token: &[u8]) -> Option<Arc<Holder>> {
        self.0.holders.read().unwrap_or_else(PoisonError::into_inner).get(token).cloned()
    }

    /// Completes once every instance that an earlier daemon has left is known. Cancel safe.
    pub async fn complete(&self) {
        let _ = self.0.are_complete.subscribe().wait_for(|are| *are).await;
    }

    pub(crate) fn are_complete(&self) {
        self.0.are_complete.send_replace(true);
    }

    /// The variables that give access to a whole app for as long as this process runs.
    #[must_use]
    pub fn of_app(&self, app: &str) -> BTreeMap<String, String> {
        // Without /proc no instance starts either; the token is then never valid.
        let owner = Process::current().unwrap_or(Process { pid: 0, start: 0 });
        self.told(&self.app_token(app, owner))
    }

    /// The same for a daemon of release 0.2.0. Later daemons reject this token, because it never expires.
    #[must_use]
    pub fn of_app_for_old_daemon(&self, app: &str) -> BTreeMap<String, String> {
        let tag = self.0.key.sign(&named(app));
        self.told(&format!("{app}.{}", hex(&tag)))
    }

    fn app_token(&self, app: &str, owner: Process) -> String {
        let claim = format!("{app}.{}.{}", owner.pid, owner.start);
        let tag = self.0.key.sign(&self.signed_bytes(&claim));
        format!("{claim}.{}", hex(&tag))
    }

    /// Process ids and start times repeat after a reboot, so the boot id is signed too.
    fn signed_bytes(&self, claim: &str) -> Vec<u8> {
        named(&format!("{claim}\0{}", self.0.boot))
    }

    /// The app that this token is for as a whole, unless it has expired. The caller checks that the app exists.
    #[must_use]
    pub fn app(&self, token: &[u8]) -> Option<String> {
        let (claim, tag) = std::str::from_utf8(token).ok()?.rsplit_once('.')?;
        let pairs = tag.as_bytes().chunks(2);
        let tag = pairs.map(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok());
        let tag: Vec<u8> = tag.collect::<Option<_>>()?;
        if !self.0.key.verify(&self.signed_bytes(claim), &tag) {
            return None;
        }
        let (app, owner) = claim.split_once('.')?;
        let (pid, start) = owner.split_once('.')?;
        let owner = Process { pid: pid.parse().ok()?, start: start.parse().ok()? };
        owner.is_running().then(|| app.to_owned())
    }

    fn told(&self, token: &str) -> BTreeMap<String, String> {
        let told = [("SYNOD_URL", &*self.0.url), ("SYNOD_TOKEN", token)];
        told.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    /// Lets an instance ask. `created_ms` tells it from a later one of the same id.
    pub(crate) fn admit(&self, holder: Holder, created_ms: u64) -> Pass {
        let created = created_ms.to_string();
        let who = [&*holder.app, &*holder.service, &*holder.instance, &*created].join("\0");
        let tag = self.0.key.sign(who.as_bytes());
        let token = hex(&tag);
        let mut holders = self.0.holders.write().unwrap_or_else(PoisonError::into_inner);
        holders.insert(token.clone().into_bytes(), Arc::new(holder));
        Pass { passes: self.clone(), token }
    }
}

impl Pass {
    /// What the instance is told.
    pub(crate) fn environment(&self) -> BTreeMap<String, String> {
        self.passes.told(&self.token)
    }
}

/// What the token of a whole app is made of. No instance's begins so.
fn named(app: &str) -> Vec<u8> {
    [&[0], app.as_bytes()].concat()
}

impl Drop for Pass {
    fn drop(&mut self) {
        let mut holders = self.passes.0.holders.write().unwrap_or_else(PoisonError::into_inner);
        holders.remove(self.token.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_token_of_an_app_is_for_that_app_only() {
        let dir = tempfile::tempdir().unwrap();
        let passes = Passes::new(dir.path(), "http://127.0.0.1:1".into()).unwrap();
        let token = passes.of_app("shop").remove("SYNOD_TOKEN").unwrap();
        let next = Passes::new(dir.path(), String::new()).unwrap();
        assert_eq!(next.app(token.as_bytes()).as_deref(), Some("shop"));
        let tag = token.strip_prefix("shop.").unwrap();
        for wrong in ["", "shop", "shop.", &token[..token.len() - 2], &format!("bank.{tag}")] {
            assert_eq!(passes.app(wrong.as_bytes()), None, "{wrong}");
        }
    }

    #[test]
    fn a_token_of_an_app_expires_with_its_process() {
        let dir = tempfile::tempdir().unwrap();
        let passes = Passes::new(dir.path(), String::new()).unwrap();
        let mut command = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let token = passes.app_token("shop", Process::find(command.id()).unwrap());
        assert_eq!(passes.app(token.as_bytes()).as_deref(), Some("shop"));
        // Closes its standard input.
        command.wait().unwrap();
        assert_eq!(passes.app(token.as_bytes()), None);
        assert_eq!(
            passes.app(passes.of_app_for_old_daemon("shop")["SYNOD_TOKEN"].as_bytes()),
            None
        );
    }

    /// Instances outlive an upgrade, and keep the token that release 0.2.0 gave them.
    #[test]
    fn the_token_of_an_instance_is_stable_across_releases() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("pass.key"), [1; KEY_BYTES]).unwrap();
        let holder =
            Holder { app: "shop".into(), service: "web".into(), instance: "web-0-1".into() };
        let pass = Passes::new(dir.path(), String::new()).unwrap().admit(holder, 7);
        assert_eq!(pass.token, "894e9490eb257a0ad0c2a62649bcf1256d7ddab8b78960c8624887bc3f358f10");
    }

    #[test]
    fn a_token_is_the_same_after_a_restart_and_ends_with_its_instance() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Passes::new(dir.path(), "http://127.0.0.1:1".into()).unwrap();
        let holder = |instance: &str| Holder {
            app: "shop".into(),
            service: "web".into(),
            instance: instance.into(),
        };
        let token = |pass: &Pass| pass.environment()["SYNOD_TOKEN"].clone();
        let passes = open();
        let pass = passes.admit(holder("web-0-1"), 7);
        let first = token(&pass);
        assert_eq!(passes.holder(first.as_bytes()).as_deref(), Some(&holder("web-0-1")));
        assert_eq!(token(&open().admit(holder("web-0-1"), 7)), first);
        for other in [passes.admit(holder("web-0-1"), 8), passes.admit(holder("web-0-2"), 7)] {
            assert_ne!(token(&other), first);
        }
        drop(pass);
        assert_eq!(passes.holder(first.as_bytes()), None);

        let mode = fs::metadata(dir.path().join("pass.key")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let elsewhere = tempfile::tempdir().unwrap();
        let others = Passes::new(elsewhere.path(), String::new()).unwrap();
        assert_ne!(token(&others.admit(holder("web-0-1"), 7)), first);
    }
}
