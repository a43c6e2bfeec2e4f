//! Explains a command's failure if its store has lost the quorum.

use anyhow::Error;
use synod_cli_session::{CliSession, block_on};
use synod_datadir::StoreChoice;
use synod_diagnose::doctor::cluster::{NO_QUORUM_REMEDY, describe_lost_quorum};
use synod_diagnose::doctor::nodes::NO_SERVERS_REMEDY;
use synod_enroll::ServerMember;
use synod_operation::{Failure, FailureKind, kind_of};

use crate::endpoint::EndpointArgs;

/// Prepends the number of responding voters to `error`, if the daemon's store has no quorum.
#[must_use]
pub fn explain(session: &CliSession, error: Error) -> Error {
    let is_embedded = || {
        matches!(StoreChoice::load(&session.data_dir), Ok(StoreChoice::Embedded))
            && !matches!(ServerMember::find(&session.data_dir), Ok(Some(_)))
    };
    if kind_of(&error) != FailureKind::Unreachable || is_embedded() {
        return error;
    }
    match block_on(async { Ok(describe(session, &EndpointArgs::default()).await) }) {
        Ok(Some(cause)) => with_cause(&adapt_remedy(session, &cause), &error),
        Ok(None) | Err(_) => error,
    }
}

/// Replaces the remedy on a server, whose member is not started by hand.
pub(crate) fn adapt_remedy(session: &CliSession, cause: &str) -> String {
    match ServerMember::find(&session.data_dir) {
        Ok(Some(_)) => cause.replace(NO_QUORUM_REMEDY, NO_SERVERS_REMEDY),
        _ => cause.to_owned(),
    }
}

/// Keeps the text of `error`, because it says whether the request may have taken effect.
pub(crate) fn with_cause(cause: &str, error: &Error) -> Error {
    Failure::new(FailureKind::Unreachable, format!("{cause}\n{error:#}")).into()
}

pub(crate) async fn describe(session: &CliSession, endpoint: &EndpointArgs) -> Option<String> {
    if !endpoint.is_explicit() && uses_etcd(session) {
        return None;
    }
    // The daemon alone is not enough: it may be busy dialing members that hang.
    let candidates = endpoint.candidates(session).ok()?;
    describe_lost_quorum(&candidates, &|url| endpoint.client_at(url, session)).await
}

/// Members of etcd lack the admin API, so they cannot be counted.
fn uses_etcd(session: &CliSession) -> bool {
    matches!(StoreChoice::load(&session.data_dir), Ok(StoreChoice::External(url)) if url.is_etcd())
}
