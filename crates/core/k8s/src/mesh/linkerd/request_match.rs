//! The requests of one of Linkerd's routes, and the precedence between routes.

use std::fmt;

use serde_json::{Value, json};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RequestMatch {
    /// `None` means all methods.
    pub(super) method: Option<String>,
    /// A pattern of `[allow]`.
    pub(super) path: String,
}

impl RequestMatch {
    pub(super) fn to_json(&self) -> Value {
        let prefix = self.path.strip_suffix("/**");
        let (kind, value) = match prefix.unwrap_or(&self.path) {
            fixed if fixed.contains('*') => {
                let rest = if prefix.is_some() { "(/.*)?" } else { "" };
                (
                    "RegularExpression",
                    format!("^{}{rest}$", String::from_iter(fixed.chars().map(regex))),
                )
            }
            "" => ("PathPrefix", "/".to_owned()),
            fixed => (if prefix.is_some() { "PathPrefix" } else { "Exact" }, fixed.to_owned()),
        };
        json!({ "method": self.method, "path": { "type": kind, "value": value } })
    }

    /// Returns whether `broad` covers all of these requests, and Linkerd prefers this route for them.
    /// It prefers the longer matched path, and then the route with a method.
    pub(super) fn refines(&self, broad: &Self) -> bool {
        if self.path == broad.path {
            return broad.method.is_none() && self.method.is_some();
        }
        let prefix = broad.path.strip_suffix("**").filter(|prefix| !prefix.contains('*'));
        prefix.is_some_and(|prefix| self.path.starts_with(prefix))
            && (broad.method.is_none() || broad.method == self.method)
    }

    /// Returns whether a request can match both routes, although neither refines the other.
    pub(super) fn ties(&self, other: &Self) -> bool {
        let differ = self.method.is_some() && other.method.is_some() && self.method != other.method;
        if differ || self.refines(other) || other.refines(self) {
            return false;
        }
        let (mut left, mut right) = (self.path.split('/'), other.path.split('/'));
        loop {
            match (left.next(), right.next()) {
                (None, None) | (Some("**"), _) | (_, Some("**")) => return true,
                (Some(left), Some(right)) if left == right || left == "*" || right == "*" => {}
                _ => return false,
            }
        }
    }
}

impl fmt::Display for RequestMatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method.as_deref().unwrap_or("*"), self.path)
    }
}

fn regex(character: char) -> String {
    match character {
        '*' => "[^/]+".to_owned(),
        '$' | '(' | ')' | '+' | '.' => format!("\\{character}"),
        _ => character.to_string(),
    }
}
