//! Tokens with which instances authenticate to Synod's app API.
//!
//! A token is a MAC over the instance's identity. So a new daemon can recompute the tokens of the
//! instances it adopts, and forging one requires the key. A token is valid only while its instance
//! exists.
//!
//! A command that tests an app gets a token for the whole app, because instances may come and go
//! during the test. That token names the command's process and expires with it, so it is useless
//! for a later app of the same name.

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

/// Issues and verifies the tokens of a node's instances. Clones share their state.
#[derive(Clone)]
pub struct TokenRegistry(Arc<TokenRegistryInner>);

struct TokenRegistryInner {
    url: String,
    key: HmacKey,
    boot_id: String,
    owners: RwLock<HashMap<Vec<u8>, Arc<TokenOwner>>>,
    /// Whether all adopted instances have been registered.
    recovered: watch::Sender<bool>,
}

/// The instance to which a token was issued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenOwner {
    pub app: String,
    pub service: String,
    /// The instance's id. Empty if the instances of a service share the token.
    pub instance: String,
}

/// An instance's token, which is valid until dropped.
pub(crate) struct InstanceToken {
    registry: TokenRegistry,
    token: String,
}

impl TokenRegistry {
    /// Creates a registry for the app API at `url`. Reads the key from `pass.key` in the data
    /// directory, or generates it.
    ///
    /// # Errors
    /// Fails if the key cannot be read or created.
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
        let (owners, recovered) = Default::default();
        let key = HmacKey::new(&key);
        let boot_id = process::boot_id().unwrap_or_default();
        Ok(Self(Arc::new(TokenRegistryInner { url, key, boot_id, owners, recovered })))
    }

    /// Returns the instance that owns `token`, if the token is valid.
    #[must_use]
    pub fn owner(&self, token: &[u8]) -> Option<Arc<TokenOwner>> {
        self.0.owners.read().unwrap_or_else(PoisonError::into_inner).get(token).cloned()
    }

    /// Waits until all instances adopted from an earlier daemon are registered. Cancel safe.
    pub async fn wait_recovered(&self) {
        let _ = self.0.recovered.subscribe().wait_for(|recovered| *recovered).await;
    }

    /// Replaces all tokens of instances, on a node without an agent.
    pub fn replace_all(&self, owners: impl Iterator<Item = (String, TokenOwner)>) {
        let owners = owners.map(|(token, owner)| (token.into_bytes(), Arc::new(owner))).collect();
        *self.0.owners.write().unwrap_or_else(PoisonError::into_inner) = owners;
        self.mark_recovered();
    }

    /// Returns the port of the app API.
    pub(crate) fn port(&self) -> Option<u16> {
        self.0.url.rsplit(':').next()?.parse().ok()
    }

    pub(crate) fn mark_recovered(&self) {
        self.0.recovered.send_replace(true);
    }

    /// Returns the variables that give access to a whole app for as long as this process runs.
    #[must_use]
    pub fn app_variables(&self, app: &str) -> BTreeMap<String, String> {
        // Without /proc no instance starts either; the token is then never valid.
        let owner = Process::current().unwrap_or(Process { pid: 0, start: 0 });
        self.variables(&self.app_token(app, owner))
    }

    /// Like [`TokenRegistry::app_variables`], for a 0.2.0 daemon. Later daemons reject this token,
    /// because it never expires.
    #[must_use]
    pub fn legacy_app_variables(&self, app: &str) -> BTreeMap<String, String> {
        let tag = self.0.key.sign(&app_mac_input(app));
        self.variables(&format!("{app}.{}", hex(&tag)))
    }

    fn app_token(&self, app: &str, owner: Process) -> String {
        let claim = format!("{app}.{}.{}", owner.pid, owner.start);
        let tag = self.0.key.sign(&self.signed_bytes(&claim));
        format!("{claim}.{}", hex(&tag))
    }

    /// Process ids and start times repeat after a reboot, so the boot id is signed too.
    fn signed_bytes(&self, claim: &str) -> Vec<u8> {
        app_mac_input(&format!("{claim}\0{}", self.0.boot_id))
    }

    /// Verifies an app token and returns its app, unless it has expired. The caller checks that the
    /// app exists.
    #[must_use]
    pub fn verify_app_token(&self, token: &[u8]) -> Option<String> {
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

    fn variables(&self, token: &str) -> BTreeMap<String, String> {
        let variables = [("SYNOD_URL", &*self.0.url), ("SYNOD_TOKEN", token)];
        variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    /// Issues an instance's token. `created_ms` distinguishes instances with the same id.
    pub(crate) fn issue(&self, owner: TokenOwner, created_ms: u64) -> InstanceToken {
        let created = created_ms.to_string();
        let identity = [&*owner.app, &*owner.service, &*owner.instance, &*created].join("\0");
        let tag = self.0.key.sign(identity.as_bytes());
        let token = hex(&tag);
        let mut owners = self.0.owners.write().unwrap_or_else(PoisonError::into_inner);
        owners.insert(token.clone().into_bytes(), Arc::new(owner));
        InstanceToken { registry: self.clone(), token }
    }
}

impl InstanceToken {
    /// Returns the instance's `SYNOD_URL` and `SYNOD_TOKEN`.
    pub(crate) fn environment(&self) -> BTreeMap<String, String> {
        self.registry.variables(&self.token)
    }
}

/// Returns the MAC input of an app token. The leading zero byte separates it from that of any
/// instance token.
fn app_mac_input(claim: &str) -> Vec<u8> {
    [&[0], claim.as_bytes()].concat()
}

impl Drop for InstanceToken {
    fn drop(&mut self) {
        let mut owners = self.registry.0.owners.write().unwrap_or_else(PoisonError::into_inner);
        owners.remove(self.token.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn app_token_is_bound_to_its_app() {
        let dir = tempfile::tempdir().unwrap();
        let registry = TokenRegistry::new(dir.path(), "http://127.0.0.1:1".into()).unwrap();
        let token = registry.app_variables("shop").remove("SYNOD_TOKEN").unwrap();
        let next = TokenRegistry::new(dir.path(), String::new()).unwrap();
        assert_eq!(next.verify_app_token(token.as_bytes()).as_deref(), Some("shop"));
        let tag = token.strip_prefix("shop.").unwrap();
        for wrong in ["", "shop", "shop.", &token[..token.len() - 2], &format!("bank.{tag}")] {
            assert_eq!(registry.verify_app_token(wrong.as_bytes()), None, "{wrong}");
        }
    }

    #[test]
    fn app_token_expires_with_its_process() {
        let dir = tempfile::tempdir().unwrap();
        let registry = TokenRegistry::new(dir.path(), String::new()).unwrap();
        let mut command = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let token = registry.app_token("shop", Process::find(command.id()).unwrap());
        assert_eq!(registry.verify_app_token(token.as_bytes()).as_deref(), Some("shop"));
        // `wait` closes the standard input of `cat`, which then exits.
        command.wait().unwrap();
        assert_eq!(registry.verify_app_token(token.as_bytes()), None);
        assert_eq!(
            registry
                .verify_app_token(registry.legacy_app_variables("shop")["SYNOD_TOKEN"].as_bytes()),
            None
        );
    }

    /// Instances outlive an upgrade, and keep the token that release 0.2.0 gave them.
    #[test]
    fn instance_token_is_stable_across_releases() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("pass.key"), [1; KEY_BYTES]).unwrap();
        let owner =
            TokenOwner { app: "shop".into(), service: "web".into(), instance: "web-0-1".into() };
        let issued = TokenRegistry::new(dir.path(), String::new()).unwrap().issue(owner, 7);
        assert_eq!(
            issued.token,
            "894e9490eb257a0ad0c2a62649bcf1256d7ddab8b78960c8624887bc3f358f10"
        );
    }

    #[test]
    fn token_survives_restart_and_expires_with_instance() {
        let dir = tempfile::tempdir().unwrap();
        let open = || TokenRegistry::new(dir.path(), "http://127.0.0.1:1".into()).unwrap();
        let owner = |instance: &str| TokenOwner {
            app: "shop".into(),
            service: "web".into(),
            instance: instance.into(),
        };
        let token = |issued: &InstanceToken| issued.environment()["SYNOD_TOKEN"].clone();
        let registry = open();
        let issued = registry.issue(owner("web-0-1"), 7);
        let first = token(&issued);
        assert_eq!(registry.owner(first.as_bytes()).as_deref(), Some(&owner("web-0-1")));
        assert_eq!(token(&open().issue(owner("web-0-1"), 7)), first);
        for other in [registry.issue(owner("web-0-1"), 8), registry.issue(owner("web-0-2"), 7)] {
            assert_ne!(token(&other), first);
        }
        drop(issued);
        assert_eq!(registry.owner(first.as_bytes()), None);

        let mode = fs::metadata(dir.path().join("pass.key")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let elsewhere = tempfile::tempdir().unwrap();
        let others = TokenRegistry::new(elsewhere.path(), String::new()).unwrap();
        assert_ne!(token(&others.issue(owner("web-0-1"), 7)), first);
    }
}
