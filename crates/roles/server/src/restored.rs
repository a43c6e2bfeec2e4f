//! The changes that `snapshot restore` and `--force-new-cluster` make to the state of the old cluster.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use synod_events::RESTORE_MARKER;
use synod_jobs::format::StoredValue;
use synod_jobs::keys;
use synod_keyspace::{Error, KeyRange, Keyspaces, RangeRequest};
use synod_member::{Backup, REVISIONS_SKIPPED};
use synod_placement::{Desired, Instance, Job};
use synod_store::SYNOD;

/// 2025-01-01, before the first release.
const SKIP_EPOCH: Duration = Duration::from_secs(1_735_689_600);

/// More than a store writes on average, and few enough that positions stay below 2^53 for hundreds of restores.
const SKIPPED_PER_SECOND: f64 = 100_000.0;

/// The keys whose revisions are the indexes of Consul's lists and missing entries. Their values are
/// not read. `catalog/head` must be the catalog's newest key.
const CONSUL_INDEX_KEYS: [&str; 5] =
    ["acl/index", "kv/floor", "sessions/floor", "catalog/floor", "catalog/head"];

/// Returns the number of revisions that a restore skips, so that it reuses none that clients have
/// seen. The number grows with time, so it also covers the writes since any earlier restore of the
/// same store.
pub fn revisions_to_skip(now: SystemTime) -> u64 {
    let elapsed = now.duration_since(UNIX_EPOCH + SKIP_EPOCH).unwrap_or_default();
    REVISIONS_SKIPPED + (elapsed.as_secs_f64() * SKIPPED_PER_SECOND) as u64
}

/// Skips `count` revisions, and then writes Consul's records again, so that no index is lower than
/// one that a client has seen. Also ends all ZooKeeper sessions.
///
/// A floor alone would not do: clients expect a key's `ModifyIndex` to equal its query's index.
pub fn skip_revisions(backup: &mut Backup, count: u64) -> Result<(), Error> {
    backup.skip_revisions(count);
    let state = backup.state_mut();
    end_zookeeper_sessions(state)?;
    let Some((keyspace, _)) = state.names().find(|(_, name)| *name == synod_consul::KEYSPACE)
    else {
        return Ok(());
    };
    for kv in state.range(&RangeRequest::new(keyspace, KeyRange::all()))?.kvs {
        state.put_initial(keyspace, &kv.key, kv.value.clone())?;
    }
    CONSUL_INDEX_KEYS
        .into_iter()
        .try_for_each(|key| state.put_initial(keyspace, &key.into(), "".into()))
}

/// A client that kept its session would not notice that the tree has gone back in time, and would
/// keep locks alive that it has released since.
fn end_zookeeper_sessions(state: &mut Keyspaces) -> Result<(), Error> {
    let Some(keyspace) = state.keyspace_named(synod_znode::KEYSPACE) else { return Ok(()) };
    let sessions = RangeRequest::new(keyspace, KeyRange::prefix(synod_znode::keys::SESSIONS));
    state
        .range(&sessions)?
        .kvs
        .iter()
        .try_for_each(|kv| state.put_initial(keyspace, &kv.key, "".into()))
}

/// Makes restored sagas wait for an operator, because the old cluster may have continued them after
/// the backup.
///
/// Writes the last event position to `sagas-restored` for each app with running sagas or a trigger
/// cursor (`sagas-heard`). Returns a warning for each app with running sagas.
pub fn mark_sagas_restored(backup: &mut Backup) -> Result<Vec<String>, Error> {
    let state = backup.state_mut();
    let app_of = |name: &str| Some(name.strip_prefix("app/")?.split('/').next()?.to_owned());
    let apps: Vec<_> = state.names().filter_map(|(id, name)| Some((id, app_of(name)?))).collect();
    let mut warnings = Vec::new();
    for (keyspace, app) in apps {
        let count = |range| {
            let request = RangeRequest { count_only: true, ..RangeRequest::new(keyspace, range) };
            state.range(&request).map(|found| found.count)
        };
        let running = count(KeyRange::prefix("sagas/"))?;
        if running > 0 || count(KeyRange::key("sagas-heard"))? > 0 {
            let position = state.position(keyspace)?.get().to_string();
            state.put_initial(keyspace, &RESTORE_MARKER.into(), position.into())?;
        }
        if running > 0 {
            let noun = if running == 1 { "saga" } else { "sagas" };
            warnings.push(format!(
                "app {app} has {running} unfinished {noun} that the old store may have continued. \
                 Restored sagas wait for your decision: list them with `synod saga ls --state \
                 stuck`, then run `synod saga retry --restored`, `synod saga undo --restored` or \
                 `synod saga give-up --restored`"
            ));
        }
    }
    Ok(warnings)
}

/// Keeps restored tasks from repeating a run that the old cluster may have made after the backup.
/// Returns a warning for each such task.
pub fn mark_runs_restored(backup: &mut Backup) -> Result<Vec<String>, Error> {
    let state = backup.state_mut();
    let mut warnings = Vec::new();
    for mut job in read_records::<Job>(state, keys::JOBS)? {
        let before = job.runs.clone();
        job.runs.mark_restored();
        if job.runs == before {
            continue;
        }
        let (app, task) = (&job.app, &job.spec.name);
        write_record(state, keys::job(app, task), &job)?;
        // An agent could start a placed instance before the control loop stops it.
        for instance in read_records::<Instance>(state, &keys::instances(app))? {
            let run = instance.run.filter(|_| instance.service == *task);
            let has_ended = run.is_some_and(|run| job.runs.get(run) != before.get(run));
            if has_ended && instance.desired == Desired::Run {
                let key = keys::instance(app, &instance.id);
                write_record(state, key, &Instance { desired: Desired::Stop, ..instance })?;
            }
        }
        warnings.push(format!(
            "task {app}/{task} skips any run that was due since the backup, because the old store \
             may have started it. If one is missing, run `synod run {app}/{task}`"
        ));
    }
    Ok(warnings)
}

/// Skips unreadable records, as the control loop does.
fn read_records<T: StoredValue>(state: &Keyspaces, prefix: &str) -> Result<Vec<T>, Error> {
    let found = state.range(&RangeRequest::new(SYNOD, KeyRange::prefix(prefix.to_owned())))?;
    Ok(found.kvs.iter().filter_map(|kv| keys::decode(kv).ok()).collect())
}

fn write_record(
    state: &mut Keyspaces,
    key: String,
    record: &impl StoredValue,
) -> Result<(), Error> {
    let value = keys::encode(&key, record).expect("a decoded record is valid JSON");
    state.put_initial(SYNOD, &key.into(), value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skip_grows_with_time_from_minimum() {
        assert_eq!(revisions_to_skip(UNIX_EPOCH), REVISIONS_SKIPPED);
        let later = UNIX_EPOCH + SKIP_EPOCH + Duration::from_secs(2);
        assert_eq!(revisions_to_skip(later), REVISIONS_SKIPPED + 200_000);
    }
}
