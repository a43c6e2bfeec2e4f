//! The reference model of streams: a list of every record.

use synod_base::{Position, Revision};
use synod_keyspace::{Append, AppendCondition, OpResponse, RecordCriterion, StreamRecord};

use crate::model::{ModelError, ModelKeyspace};

/// A record and its stream.
pub(crate) type ModelRecord = (Vec<u8>, StreamRecord);

impl ModelKeyspace {
    /// Appends records, checking the condition against `before`, the state before the transaction.
    pub(crate) fn append(
        &mut self,
        before: &Self,
        append: &Append,
    ) -> Result<OpResponse, ModelError> {
        let is_duplicate = |record: &StreamRecord| before.find_duplicate(record).is_some();
        if append.expect == AppendCondition::New && append.records.iter().any(is_duplicate) {
            return Err(ModelError);
        }
        let all_duplicates = !append.records.is_empty() && append.records.iter().all(is_duplicate);
        if !all_duplicates && !before.condition_holds(append) {
            return Err(ModelError);
        }
        let mut positions = Vec::new();
        for record in &append.records {
            let position = self.find_duplicate(record).unwrap_or_else(|| {
                self.records.push((append.stream.to_vec(), record.clone()));
                self.records.len()
            });
            positions.push(Position::new(position as u64));
        }
        Ok(OpResponse::Append { revision: self.stream_revision(&append.stream), positions })
    }

    /// Returns the position of the record with the same deduplication key.
    fn find_duplicate(&self, record: &StreamRecord) -> Option<usize> {
        let dedup_key = record.dedup_key.as_ref()?;
        let index =
            self.records.iter().position(|(_, old)| old.dedup_key.as_ref() == Some(dedup_key))?;
        Some(index + 1)
    }

    fn condition_holds(&self, append: &Append) -> bool {
        match &append.expect {
            AppendCondition::Any | AppendCondition::New => true,
            AppendCondition::Revision(revision) => {
                self.stream_revision(&append.stream) == *revision
            }
            AppendCondition::Unmatched { query, after } => {
                let after = usize::try_from(after.get()).expect("small");
                let is_match = |(_, record): &ModelRecord| {
                    query.any.iter().any(|criterion| matches_criterion(criterion, record))
                };
                after <= self.records.len() && !self.records[after..].iter().any(is_match)
            }
        }
    }

    pub(crate) fn stream_revision(&self, stream: &[u8]) -> Revision {
        let records = self.records.iter().filter(|(name, _)| name == stream);
        Revision::new(records.count() as u64)
    }
}

fn matches_criterion(criterion: &RecordCriterion, record: &StreamRecord) -> bool {
    let is_kind = criterion.kinds.is_empty() || criterion.kinds.contains(&record.kind);
    is_kind && criterion.tags.iter().all(|tag| record.tags.contains(tag))
}
