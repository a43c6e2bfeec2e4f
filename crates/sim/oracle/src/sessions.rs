//! Checks that a retried call takes effect only once (Raft thesis §6.3).
//!
//! Each write has a unique serial, so a duplicate appears as the same serial at a second revision.
//! The [serial](crate::serial) oracle checks that the retry's response reports the original
//! revision.

use synod_record::key_name;

use crate::oracle::{Oracle, OracleContext, OracleError};
use crate::truth::RevisionChange;

#[derive(Debug, Default)]
pub(crate) struct SessionOracle;

impl Oracle for SessionOracle {
    const NAME: &'static str = "sessions";

    fn check_revision(
        &mut self,
        cx: &OracleContext<'_>,
        change: &RevisionChange,
    ) -> Result<(), OracleError> {
        for event in &change.events {
            let Some(serial) = event.serial else { continue };
            let Some(first) = cx.truth.written_at(serial).filter(|at| *at < change.revision) else {
                continue;
            };
            let client = cx.calls.writer(serial).map(|(_, op)| op.client);
            let message = format!(
                "#{serial} took effect twice: {} has it at revision {} again, after revision \
                 {first}",
                key_name(event.key),
                change.revision,
            );
            return Err(match client {
                Some(client) => OracleError::client(client, message),
                None => OracleError::global(message),
            });
        }
        Ok(())
    }
}
