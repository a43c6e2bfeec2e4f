//! Copies Consul's keys. Only differences are written, so an interrupted copy is safe to repeat.

mod client;
#[cfg(test)]
mod tests;

use anyhow::{Context, Result, bail};
use synod_operation::{Failure, FailureKind, Reporter};

pub use client::ConsulEndpoint;
use client::{Entries, KvClient, Verb, Write};

const BATCH_WRITES: usize = 32;
const BATCH_BYTES: usize = 256 * 1024;

pub struct ConsulMigration {
    pub source: ConsulEndpoint,
    pub target: ConsulEndpoint,
    /// Only keys with this prefix are copied.
    pub prefix: String,
    /// Overwrite and delete the target's keys under the prefix where they differ from the source.
    pub replace: bool,
}

impl ConsulMigration {
    pub async fn run(&self, reporter: &dyn Reporter) -> Result<()> {
        let source = KvClient::new(&self.source, "--source")?;
        let target = KvClient::new(&self.target, "--to")?;
        if source.url == target.url {
            bail!(Failure::new(FailureKind::Usage, "the source and --to are the same address"));
        }
        let wanted = source.list(&self.prefix).await?;
        // Consul also returns nothing to a client without permissions.
        if wanted.is_empty() {
            let message =
                format!("{} returned no keys; check --prefix and --source-token-file", source.url);
            bail!(Failure::new(FailureKind::NotFound, message));
        }
        let existing = target.list(&self.prefix).await?;
        let writes = plan(&wanted, &existing, self.replace)?;
        reporter.message(&format!("copying from {} to {}", source.url, target.url));
        for batch in batches(&writes) {
            target.write(batch).await.with_context(|| {
                format!(
                    "the copy stopped at {:?}, and resumes if you run the command again",
                    batch[0].key
                )
            })?;
        }

        let deleted = writes.iter().filter(|write| write.verb == Verb::DeleteCas).count();
        let written = writes.len() - deleted;
        let unchanged = wanted.len() - written;
        reporter
            .success(&format!("keys: {written} written, {deleted} deleted, {unchanged} unchanged"));
        for entry in wanted.values().filter(|entry| !entry.session.is_empty()) {
            reporter.message(&format!(
                "{:?} was copied without its lock; stop its holder before the cut-over",
                entry.key
            ));
        }
        if source.list(&self.prefix).await.context("cannot check whether the source has changed")?
            != wanted
        {
            reporter.message(
                "the source changed during the copy; stop its writers and run again with --replace",
            );
        }
        Ok(())
    }
}

/// Returns the writes that bring the source's keys to the target.
fn plan<'a>(source: &'a Entries, target: &'a Entries, replace: bool) -> Result<Vec<Write<'a>>> {
    let mut writes = Vec::new();
    for (key, entry) in source {
        let old = target.get(key);
        if old.is_none_or(|old| old.content() != entry.content()) {
            let (value, flags) = entry.content();
            writes.push(Write {
                verb: Verb::Cas,
                key,
                value,
                flags,
                index: old.map_or(0, |old| old.modify_index),
            });
        }
    }
    for (key, old) in target.iter().filter(|(key, _)| replace && !source.contains_key(*key)) {
        writes.push(Write {
            verb: Verb::DeleteCas,
            key,
            value: "",
            flags: 0,
            index: old.modify_index,
        });
    }
    for old in writes.iter().filter_map(|write| target.get(write.key)) {
        let problem = match (old.session.is_empty(), replace) {
            (true, true) => continue,
            (true, false) => {
                "differs in the target; add --replace to make the target match the source"
            }
            (false, _) => "is locked in the target; stop its holder or narrow --prefix",
        };
        bail!(Failure::new(
            FailureKind::Conflict,
            format!("nothing was copied: {:?} {problem}", old.key)
        ));
    }
    Ok(writes)
}

fn batches<'a>(writes: &'a [Write<'a>]) -> impl Iterator<Item = &'a [Write<'a>]> {
    let is_small =
        |write: &Write<'_>| write.key.len() + write.value.len() <= BATCH_BYTES / BATCH_WRITES;
    writes
        .chunk_by(move |one, next| is_small(one) && is_small(next))
        .flat_map(|run| run.chunks(BATCH_WRITES))
}
