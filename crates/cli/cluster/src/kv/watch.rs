//! `synod kv watch`. Polls for changes, because members sign responses only to requests that go
//! through consensus.

use std::time::Duration;

use anyhow::Result;
use synod_keyspace::Error as KeyspaceError;
use synod_operation::{Failure, FailureKind};
use synod_store::{Error as StoreError, Event, EventKind, KeyRange, Revision};
use synod_term::OutputFormat;

use super::client::{ChangePage, VerifiedKvClient};
use super::{KvPrinter, kv_json, kv_line};
use crate::bytes;
use crate::pbft_args::{describe_error, store_failure};
use crate::signers::ResponseSigners;

/// The delay after an empty poll. Writes to unrelated keys also trigger polls, and each poll costs
/// the cluster a consensus round.
const IDLE_DELAY: Duration = Duration::from_millis(100);

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Prints changes until stdout is closed.
pub(super) async fn run(
    printer: KvPrinter,
    range: KeyRange,
    from: Option<Revision>,
    store: &VerifiedKvClient,
) -> Result<()> {
    tokio::select! {
        biased;
        result = follow(printer, range, from, store) => result,
        () = printer.terminal.stdout_closed() => Ok(()),
    }
}

async fn follow(
    printer: KvPrinter,
    range: KeyRange,
    mut from: Option<Revision>,
    store: &VerifiedKvClient,
) -> Result<()> {
    let mut is_announced = false;
    // The number of events at revision `from` that earlier pages contained.
    let mut events_to_skip = 0;
    loop {
        let (ChangePage { events, revision, is_caught_up }, signers) = match store
            .changes(&range, from, events_to_skip)
            .await
        {
            Ok(response) => response,
            Err(error) if from.is_some() && is_transient(&error) => {
                let error = describe_error(&error);
                printer.terminal.info(&format!("{error}; retrying, and no change will be missed"));
                is_announced = false;
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            Err(error) => return Err(watch_error(&error).into()),
        };
        let next_revision =
            Revision::new(revision.get().saturating_add(1)).max(from.unwrap_or_default());
        if !std::mem::replace(&mut is_announced, true) {
            printer
                .terminal
                .info(&format!("watching from revision {}", from.unwrap_or(next_revision)));
        }
        events.iter().try_for_each(|event| {
            printer.terminal.print(&format_event(printer.output, event, &signers))
        })?;
        match events.is_empty() {
            true => tokio::time::sleep(IDLE_DELAY).await,
            false => signers.print(&printer.terminal),
        }
        let partial_revision_events =
            events.iter().filter(|event| event.kv.mod_revision > revision).count();
        events_to_skip = if from == Some(next_revision) { events_to_skip } else { 0 };
        events_to_skip = events_to_skip
            .saturating_add(u32::try_from(partial_revision_events).unwrap_or(u32::MAX));
        from = Some(next_revision);
        if is_caught_up {
            store.client.wait_for_revision(store.keyspace, next_revision).await;
        }
    }
}

fn is_transient(error: &StoreError) -> bool {
    matches!(error, StoreError::Busy | StoreError::Unknown { .. } | StoreError::Unreachable { .. })
}

fn watch_error(error: &StoreError) -> Failure {
    match error {
        StoreError::Rejected(KeyspaceError::Compacted { .. }) => {
            let advice = "read the keys with `synod kv get`, and watch from their revision";
            Failure::new(FailureKind::Failed, format!("{error}; {advice}"))
        }
        _ => store_failure(error),
    }
}

fn format_event(output: OutputFormat, event: &Event, signers: &ResponseSigners) -> String {
    let (kv, revision) = (&event.kv, event.kv.mod_revision);
    match (output, event.kind()) {
        (OutputFormat::Table, EventKind::Put) => format!("{revision}\tput\t{}", kv_line(kv)),
        (OutputFormat::Table, EventKind::Delete) => {
            format!("{revision}\tdelete\t{}", bytes::escape_line(&kv.key))
        }
        (OutputFormat::Json, kind) => {
            let mut object = signers.add_to_json(kv_json(kv));
            object["type"] = if kind == EventKind::Put { "put" } else { "delete" }.into();
            object.to_string()
        }
    }
}
