//! Prepares the writes that add a version.

use std::collections::BTreeMap;

use synod_controller::{ChangeNote, VersionedRecord};
use synod_document::{ConfigContent, DocumentError};
use synod_store::{Compare, CompareOp, KeyCheck, KeyRange, KeyValue, Op, Put, Revision, Txn};

use super::{ConfigStore, decode, not_found};
use crate::record::{HeadRecord, head_key, version_key};
use crate::source::{self, PartDigests};
use crate::{ConfigError, ConfigVersion};

/// A change by command. The next apply keeps it unless the source has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    /// Copies version `to`, by default the one before the current. The current schema stays.
    Rollback { to: Option<u64> },
    /// Replaces the base, or the layer of an existing profile.
    Set { profile: Option<String>, text: String },
}

/// A validated configuration, and the writes that make it current.
#[derive(Clone, Debug)]
pub struct PreparedConfig {
    /// Requires an unchanged head, even if there is nothing to write.
    pub txn: Txn,
    /// The version that is current once `txn` commits.
    pub version: ConfigVersion,
    /// The version that is current now.
    pub previous: Option<ConfigVersion>,
    /// The parts in which a source replaces a change by command, with that change's version.
    pub overwritten: BTreeMap<String, ConfigVersion>,
}

/// A configuration as it was read. It need not exist.
struct StoredConfig<'a> {
    app: &'a str,
    name: &'a str,
    head: HeadRecord,
    unchanged: Compare,
    current: Option<ConfigVersion>,
}

impl ConfigStore {
    /// Reads the current version for a transaction that depends on it.
    ///
    /// # Errors
    /// Fails if the configuration does not exist.
    pub async fn prepare_read(&self, app: &str, name: &str) -> Result<PreparedConfig, ConfigError> {
        let stored = self.load(app, name).await?;
        let version = stored.existing()?.clone();
        let txn = Txn::default().when(stored.unchanged);
        Ok(PreparedConfig { txn, version, previous: stored.current, overwritten: BTreeMap::new() })
    }

    /// Prepares an apply of `source`. Only the parts that differ from the last apply take effect.
    ///
    /// # Errors
    /// Fails if the source or the resulting content is invalid.
    pub async fn prepare_apply(
        &self,
        app: &str,
        name: &str,
        source: &ConfigContent,
        note: &ChangeNote,
    ) -> Result<PreparedConfig, ConfigError> {
        let stored = self.load(app, name).await?;
        let (sent, applied) = (source::digests(source), &stored.head.sources);
        if sent != *applied {
            source.validate().map_err(|error| stored.invalid(error))?;
        }
        let Some(current) = stored.current.as_ref().map(|current| &current.content) else {
            return Ok(stored.write(source.clone(), sent, note));
        };
        let merged = source::merge(source, current, applied);
        if merged != *source && merged != *current {
            merged.validate().map_err(|error| ConfigError::InvalidWithEdits {
                app: app.to_owned(),
                name: name.to_owned(),
                error,
            })?;
        }
        let overwritten = source::overwritten(&merged, current, applied);
        let overwritten = self.origins(app, name, overwritten).await?;
        Ok(PreparedConfig { overwritten, ..stored.write(merged, sent, note) })
    }

    /// Prepares a change by command. An identical content makes no version.
    ///
    /// # Errors
    /// Fails if the configuration is missing or not at version `expected`, or would be invalid.
    pub async fn prepare_change(
        &self,
        app: &str,
        name: &str,
        change: &ConfigChange,
        expected: Option<u64>,
        note: &ChangeNote,
    ) -> Result<PreparedConfig, ConfigError> {
        let stored = self.load(app, name).await?;
        let current = stored.existing()?.number;
        if let Some(expected) = expected.filter(|expected| *expected != current) {
            let (app, name) = (app.to_owned(), name.to_owned());
            return Err(ConfigError::VersionMismatch { app, name, expected, current });
        }
        let content = self.changed_content(&stored, change).await?;
        content.validate().map_err(|error| stored.invalid(error))?;
        let sources = stored.head.sources.clone();
        Ok(stored.write(content, sources, note))
    }

    /// Prepares the return to version `number`, as if no apply had followed it. The next apply thus
    /// takes the sources that have changed since then, together with their manifest.
    ///
    /// # Errors
    /// Fails if the version does not exist.
    pub async fn prepare_restore(
        &self,
        app: &str,
        name: &str,
        number: u64,
        note: &ChangeNote,
    ) -> Result<PreparedConfig, ConfigError> {
        let old = self.get(app, name, Some(number)).await?;
        Ok(self.load(app, name).await?.write(old.content, old.sources, note))
    }

    async fn changed_content(
        &self,
        stored: &StoredConfig<'_>,
        change: &ConfigChange,
    ) -> Result<ConfigContent, ConfigError> {
        let StoredConfig { app, name, .. } = *stored;
        let ConfigVersion { number, mut content, .. } = stored.existing()?.clone();
        match change {
            ConfigChange::Rollback { to: None } if number <= 1 => {
                return Err(ConfigError::NoEarlierVersion { app: app.into(), name: name.into() });
            }
            ConfigChange::Rollback { to } => {
                let old = self.get(app, name, to.or(number.checked_sub(1))).await?;
                content = ConfigContent { schema: content.schema, ..old.content };
            }
            ConfigChange::Set { profile: None, text } => content.base.clone_from(text),
            ConfigChange::Set { profile: Some(profile), text } => {
                content.layer(Some(profile)).map_err(|error| stored.invalid(error))?;
                content.profiles.insert(profile.clone(), text.clone());
            }
        }
        Ok(content)
    }

    /// Finds the version that gave each of `parts` its current value.
    async fn origins(
        &self,
        app: &str,
        name: &str,
        mut parts: PartDigests,
    ) -> Result<BTreeMap<String, ConfigVersion>, ConfigError> {
        let mut origins = BTreeMap::new();
        if parts.is_empty() {
            return Ok(origins);
        }
        for version in self.history(app, name).await? {
            let digests = source::digests(&version.content);
            parts.retain(|part, digest| digests.get(part) == Some(digest));
            origins.extend(parts.keys().map(|part| (part.clone(), version.clone())));
        }
        Ok(origins)
    }

    async fn load<'a>(&self, app: &'a str, name: &'a str) -> Result<StoredConfig<'a>, ConfigError> {
        let range = KeyRange::key(head_key(app, name));
        let with_revision = |kv: &KeyValue| Ok((decode::<HeadRecord>(kv)?, kv.mod_revision));
        let found = self.read(range.clone(), with_revision).await?.pop();
        let current = match &found {
            Some((head, _)) => Some(self.get(app, name, Some(head.number)).await?),
            None => None,
        };
        let (head, revision) = found.unwrap_or((HeadRecord::default(), Revision::ZERO));
        let check = KeyCheck::ModRevision(CompareOp::Equal, revision);
        let unchanged = Compare { keyspace: self.control.id().await?, range, check };
        Ok(StoredConfig { app, name, head, unchanged, current })
    }
}

impl StoredConfig<'_> {
    fn existing(&self) -> Result<&ConfigVersion, ConfigError> {
        self.current.as_ref().ok_or_else(|| not_found(self.app, self.name))
    }

    fn invalid(&self, error: DocumentError) -> ConfigError {
        ConfigError::Invalid { app: self.app.to_owned(), name: self.name.to_owned(), error }
    }

    /// Prepares the records that differ from the stored ones.
    fn write(
        self,
        content: ConfigContent,
        sources: PartDigests,
        note: &ChangeNote,
    ) -> PreparedConfig {
        let keyspace = self.unchanged.keyspace;
        let mut txn = Txn::default().when(self.unchanged);
        let mut put =
            |key: String, value: Vec<u8>| txn.then.push(Op::Put(Put::new(keyspace, key, value)));
        let version = match &self.current {
            Some(current) if current.content == content => current.clone(),
            _ => {
                let new = ConfigVersion {
                    number: self.head.number + 1,
                    content,
                    note: note.clone(),
                    sources: sources.clone(),
                };
                put(version_key(self.app, self.name, new.number), new.encode());
                new
            }
        };
        let head = HeadRecord { number: version.number, sources };
        if head != self.head {
            put(head_key(self.app, self.name), head.encode());
        }
        PreparedConfig { txn, version, previous: self.current, overwritten: BTreeMap::new() }
    }
}
