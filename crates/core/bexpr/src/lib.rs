//! The filter expressions of Consul's API, such as `"v2" in Service.Tags and Service.Port != 80`.

mod expression;
mod parser;
#[cfg(test)]
mod tests;

use serde_json::Value;

/// A parsed `filter` parameter.
#[derive(Clone, Debug)]
pub struct Filter(expression::Expression);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Invalid filter: {0}")]
pub struct FilterError(String);

impl Filter {
    /// Parses an expression of up to 16 KiB. The empty expression matches everything.
    pub fn parse(text: &str) -> Result<Self, FilterError> {
        parser::parse(text).map(Self).map_err(FilterError)
    }

    /// Tests one entry of a response. Fails if a selector names an unknown field, or if an
    /// operator does not apply to the field's type.
    pub fn matches(&self, entry: &Value) -> Result<bool, FilterError> {
        self.0.evaluate(entry).map_err(FilterError)
    }
}
