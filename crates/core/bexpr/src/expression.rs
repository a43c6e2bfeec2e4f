//! Expressions and their evaluation.

use regex_lite::Regex;
use serde_json::Value;

/// Fields whose names end like this are maps, in which any key is a valid selector.
const MAPS: [&str; 4] = ["Meta", "TaggedAddresses", "Header", "Config"];

/// Fields whose names end like this are left out of a response, wholly or in part, when empty.
const OPTIONAL: [&str; 9] = [
    "Kind",
    "Proxy",
    "Connect",
    "Definition",
    "Namespace",
    "Partition",
    "PeerName",
    "SocketPath",
    "Locality",
];

#[derive(Clone, Debug)]
pub(crate) enum Expression {
    Or(Vec<Self>),
    And(Vec<Self>),
    Not(Box<Self>),
    Match(Match),
}

#[derive(Clone, Debug)]
pub(crate) struct Match {
    pub(crate) selector: Vec<String>,
    pub(crate) operator: Operator,
    /// Differs from `Not` on lists: `Checks.Status != passing` holds if any check is not passing.
    pub(crate) negated: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum Operator {
    Equals(String),
    Contains(String),
    Matches(Regex),
    IsEmpty,
}

impl Expression {
    /// Evaluates every operand, so that no invalid selector goes unreported.
    pub(crate) fn evaluate(&self, entry: &Value) -> Result<bool, String> {
        match self {
            Self::Or(operands) => any(operands, |operand| operand.evaluate(entry)),
            Self::And(operands) => Ok(!any(operands, |operand| Ok(!operand.evaluate(entry)?))?),
            Self::Not(operand) => Ok(!operand.evaluate(entry)?),
            Self::Match(test) => test
                .evaluate(entry, 0)
                .map_err(|error| format!("selector {:?}: {error}", test.selector.join("."))),
        }
    }
}

impl Match {
    /// `value` is what the first `depth` parts of the selector lead to.
    fn evaluate(&self, value: &Value, depth: usize) -> Result<bool, String> {
        let Some(field) = self.selector.get(depth) else {
            return Ok(self.operator.apply(value)? != self.negated);
        };
        if let Value::Array(items) = value {
            return any(items, |item| self.evaluate(item, depth));
        }
        if let Some(child) = value.get(field) {
            return self.evaluate(child, depth + 1);
        }
        let within = |suffixes: &[&str]| {
            self.selector[..=depth]
                .iter()
                .any(|part| suffixes.iter().any(|suffix| part.ends_with(suffix)))
        };
        // `Meta.x` in place of `Service.Meta.x` is an error: only addresses are ever left out.
        let misplaced = depth == 0 && field.ends_with("Meta");
        let holds = if value.is_null() || (within(&MAPS) && !misplaced) {
            self.operator.apply(&Value::Null)?
        } else if within(&OPTIONAL) {
            match &self.operator {
                Operator::Equals(literal) => matches!(literal.as_str(), "" | "0" | "false"),
                operator => operator.apply(&Value::from(""))?,
            }
        } else {
            let known: Vec<_> =
                value.as_object().into_iter().flat_map(|fields| fields.keys()).collect();
            return Err(format!("there is no field {field:?}; the fields are {known:?}"));
        };
        Ok(holds != self.negated)
    }
}

impl Operator {
    fn apply(&self, value: &Value) -> Result<bool, String> {
        Ok(match (self, value) {
            (_, Value::Null) => matches!(self, Self::IsEmpty),
            (Self::Equals(literal), _) => equals(value, literal)?,
            (Self::Contains(literal), Value::String(text)) => text.contains(literal),
            (Self::Contains(literal), Value::Array(items)) => {
                any(items, |item| equals(item, literal))?
            }
            (Self::Contains(literal), Value::Object(map)) => map.contains_key(literal),
            (Self::Matches(regex), Value::String(text)) => regex.is_match(text),
            (Self::Matches(_), _) => return Err("`matches` needs a string".into()),
            (Self::IsEmpty, Value::String(text)) => text.is_empty(),
            (Self::IsEmpty, Value::Array(items)) => items.is_empty(),
            (Self::IsEmpty, Value::Object(map)) => map.is_empty(),
            _ => return Err("compare a number or boolean with == or !=".into()),
        })
    }
}

fn equals(value: &Value, literal: &str) -> Result<bool, String> {
    match value {
        Value::String(text) => Ok(text == literal),
        Value::Number(number) => {
            let literal = literal.parse().map_err(|_| format!("{literal:?} is not an integer"))?;
            Ok(number.as_i128() == Some(literal))
        }
        Value::Bool(value) => match literal.to_ascii_lowercase().as_str() {
            "true" | "t" | "1" => Ok(*value),
            "false" | "f" | "0" => Ok(!value),
            _ => Err(format!("{literal:?} is neither true nor false")),
        },
        _ => Err("a list or map cannot equal a value; use `contains`, or select a field".into()),
    }
}

fn any<T>(items: &[T], test: impl Fn(&T) -> Result<bool, String>) -> Result<bool, String> {
    items.iter().try_fold(false, |found, item| Ok(test(item)? || found))
}
