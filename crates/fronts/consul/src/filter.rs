//! The `filter` parameter.

use serde::Serialize;
use synod_bexpr::Filter;

use crate::error::ConsulError;
use crate::request::ConsulRequest;

/// Selects entries by their JSON form. Without the parameter, every entry matches.
pub(crate) struct ResultFilter(Option<Filter>);

impl ResultFilter {
    pub(crate) fn new(request: &ConsulRequest) -> Result<Self, ConsulError> {
        Ok(Self(request.param("filter").map(Filter::parse).transpose()?))
    }

    pub(crate) fn matches(&self, entry: &impl Serialize) -> Result<bool, ConsulError> {
        let Some(filter) = &self.0 else { return Ok(true) };
        let entry = serde_json::to_value(entry)
            .map_err(|error| ConsulError::internal(error.to_string()))?;
        Ok(filter.matches(&entry)?)
    }

    /// Collects the entries that match.
    pub(crate) fn apply<T: Serialize>(
        &self,
        entries: impl IntoIterator<Item = T>,
    ) -> Result<Vec<T>, ConsulError> {
        let mut matching = Vec::new();
        for entry in entries {
            if self.matches(&entry)? {
                matching.push(entry);
            }
        }
        Ok(matching)
    }
}
