//! Turns a command or an apply into the writes for one secret.

use synod_controller::{ChangeNote, VersionedRecord};
use synod_crypto::sha256;
use synod_placement::SecretBinding;
use synod_spec::SecretSource;
use synod_store::{Compare, KeyRange, Op, Put, Txn};

use super::{SecretStore, unchanged_since};
use crate::keyring::Ciphertext;
use crate::record::{SecretListing, SecretRecord, StoredValue, secret_key, value_context};
use crate::{RootKeys, SecretError, SecretOrigin, SecretValue};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretChange {
    /// Drops the previous value, if a rotation is in progress.
    Finish,
    Remove,
    /// Sets or generates a new value, and keeps the current one as the previous value.
    Rotate(Option<SecretValue>),
    /// Replaces the current value. A rotation in progress keeps its previous value.
    Set(SecretValue),
}

/// An uncommitted change to a secret.
#[derive(Clone, Debug)]
pub struct PreparedSecret {
    /// Empty if nothing changes. It may update metadata without changing `binding`.
    pub txn: Txn,
    /// The versions after the change, or `None` after a removal.
    pub binding: Option<SecretBinding>,
    /// The current value after the change, if there is one that this daemon can decrypt.
    pub value: Option<SecretValue>,
}

impl SecretStore {
    /// Prepares the change of a command.
    ///
    /// # Errors
    /// Fails if the secret's state does not allow the change, or a root key is missing.
    pub async fn prepare(
        &self,
        app: &str,
        name: &str,
        change: &SecretChange,
        note: &ChangeNote,
    ) -> Result<PreparedSecret, SecretError> {
        let mut draft = SecretDraft::read(self, app, name, note).await?;
        match change {
            SecretChange::Set(value) => draft.set(value, SecretOrigin::Set).await?,
            _ if draft.record.current.is_none() => {
                return Err(SecretError::NotFound { app: app.into(), name: name.into() });
            }
            SecretChange::Finish => draft.record.previous = None,
            SecretChange::Remove => draft.remove(),
            SecretChange::Rotate(value) => draft.rotate(value.as_ref()).await?,
        }
        draft.finish().await
    }

    /// Prepares what an apply does to a declared secret. `value` is the content of its `env` or
    /// `file`, if the client could read it.
    ///
    /// # Errors
    /// Fails if the secret would have no value that this daemon can decrypt.
    pub async fn prepare_apply(
        &self,
        app: &str,
        name: &str,
        source: &SecretSource,
        value: Option<&SecretValue>,
        note: &ChangeNote,
    ) -> Result<PreparedSecret, SecretError> {
        let mut draft = SecretDraft::read(self, app, name, note).await?;
        draft.record.generate_bytes = match source {
            SecretSource::Generate { bytes } => Some(*bytes),
            _ => None,
        };
        match (value, draft.record.generate_bytes) {
            (Some(value), _) => draft.apply_source(value).await?,
            (None, Some(bytes)) if draft.record.current.is_none() => {
                draft.set(&SecretValue::generate(bytes)?, SecretOrigin::Generate).await?;
            }
            (None, _) => {}
        }
        let (app, name) = (app.into(), name.into());
        match (&draft.value, &draft.record.current) {
            (Some(_), _) => draft.finish().await,
            (None, Some(_)) => Err(SecretError::Unreadable { app, name }),
            (None, None) if value.is_some() => Err(SecretError::Removed { app, name }),
            (None, None) => {
                Err(SecretError::Unset { app, name, alternative: source_advice(source) })
            }
        }
    }
}

fn source_advice(source: &SecretSource) -> String {
    match source {
        SecretSource::Env(variable) => format!("set ${variable} for `synod up`, or "),
        SecretSource::File(path) => format!("create {}, or ", path.display()),
        SecretSource::Command | SecretSource::Generate { .. } => String::new(),
    }
}

/// A secret's record while it is being changed.
struct SecretDraft<'a> {
    store: &'a SecretStore,
    app: &'a str,
    name: &'a str,
    note: &'a ChangeNote,
    listing: SecretListing,
    roots: RootKeys,
    original: SecretRecord,
    record: SecretRecord,
    /// The plaintext of `record.current`, unless its root key is missing.
    value: Option<SecretValue>,
    /// Keeps a new ciphertext from being committed after its data key was rotated out.
    key_guard: Option<Compare>,
}

impl<'a> SecretDraft<'a> {
    async fn read(
        store: &'a SecretStore,
        app: &'a str,
        name: &'a str,
        note: &'a ChangeNote,
    ) -> Result<Self, SecretError> {
        let (record, listing) = store.read_secret(app, name).await?;
        let roots = store.root_keys().await?;
        let mut value = None;
        if let Some(StoredValue { version, ciphertext }) = &record.current {
            let context = value_context(app, name, *version);
            value = listing.keyring.decrypt(&roots, &context, ciphertext)?.map(SecretValue::new);
        }
        let original = record.clone();
        Ok(Self {
            store,
            app,
            name,
            note,
            listing,
            roots,
            original,
            record,
            value,
            key_guard: None,
        })
    }

    async fn set(&mut self, value: &SecretValue, origin: SecretOrigin) -> Result<(), SecretError> {
        if !(1..=SecretValue::BYTES_MAX).contains(&value.as_bytes().len()) {
            return Err(SecretError::InvalidSize { app: self.app.into(), name: self.name.into() });
        }
        if self.value.as_ref() == Some(value) {
            return Ok(());
        }
        // A previous value that cannot be decrypted would keep the services from starting.
        if !self.listing.is_readable(&self.record, &self.roots) {
            self.record.previous = None;
        }
        let version = self.record.add_version(origin, self.note);
        let context = value_context(self.app, self.name, version);
        let ciphertext = self.encrypt(&context, value.as_bytes()).await?;
        self.record.current = Some(StoredValue { version, ciphertext });
        self.value = Some(value.clone());
        Ok(())
    }

    async fn rotate(&mut self, value: Option<&SecretValue>) -> Result<(), SecretError> {
        let (app, name) = (self.app.into(), self.name.into());
        let Some(current) = &self.value else { return Err(SecretError::Unreadable { app, name }) };
        if self.record.previous.is_some() {
            return Err(SecretError::RotationOpen { app, name });
        }
        let value = match (value, self.record.generate_bytes) {
            (Some(value), _) if value == current => {
                return Err(SecretError::SameValue { app, name });
            }
            (Some(value), _) => value.clone(),
            (None, Some(bytes)) => SecretValue::generate(bytes)?,
            (None, None) => return Err(SecretError::NotGenerated { app, name }),
        };
        self.record.previous = self.record.current.clone();
        self.set(&value, SecretOrigin::Rotate).await
    }

    fn remove(&mut self) {
        (self.record.current, self.record.previous, self.value) = (None, None, None);
        self.record.add_version(SecretOrigin::Remove, self.note);
    }

    /// Takes the value of the secret's source only if the source has changed since the last apply.
    /// An unchanged source may hold a value that a command has revoked since.
    async fn apply_source(&mut self, value: &SecretValue) -> Result<(), SecretError> {
        let context = format!("{}/source", secret_key(self.app, self.name));
        let digest = sha256(value.as_bytes());
        let is_new = match &self.record.source {
            None => true,
            Some(last) => match self.listing.keyring.decrypt(&self.roots, &context, last)? {
                Some(last) if last == digest => return Ok(()),
                Some(_) => true,
                // Without the key, trust the source only if no command has overridden it.
                None => self
                    .record
                    .history
                    .last()
                    .is_some_and(|last| last.origin == SecretOrigin::Source),
            },
        };
        if is_new {
            self.set(value, SecretOrigin::Source).await?;
        }
        if self.value.is_some() {
            self.record.source = Some(self.encrypt(&context, &digest).await?);
        }
        Ok(())
    }

    async fn encrypt(
        &mut self,
        context: &str,
        plaintext: &[u8],
    ) -> Result<Ciphertext, SecretError> {
        let (key, guard) = self.store.active_key().await?;
        self.key_guard.get_or_insert(guard);
        key.encrypt(context, plaintext)
    }

    async fn finish(self) -> Result<PreparedSecret, SecretError> {
        let mut txn = Txn::default();
        if self.record != self.original {
            let (keyspace, key) = (self.store.control.id().await?, secret_key(self.app, self.name));
            let range = KeyRange::key(key.clone());
            txn.compares.push(unchanged_since(keyspace, range, self.listing.secrets_revision));
            txn.compares.extend(self.key_guard);
            txn.then.push(Op::Put(Put::new(keyspace, key, self.record.encode())));
        }
        Ok(PreparedSecret { txn, binding: self.record.binding(), value: self.value })
    }
}
