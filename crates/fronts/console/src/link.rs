//! URLs within the console. A view's whole state is in its URL.

use std::fmt::{self, Display};

use http::Uri;

/// A path and its query parameters. Empty parameters, which forms send, count as absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PageUrl {
    path: String,
    parameters: Vec<(String, String)>,
}

impl PageUrl {
    pub(crate) fn new(path: &str) -> Self {
        Self { path: path.to_owned(), parameters: Vec::new() }
    }

    pub(crate) fn from_uri(uri: &Uri) -> Self {
        let pairs = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        pairs.fold(Self::new(uri.path()), |link, (name, value)| link.with(&name, value))
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn get(&self, wanted: &str) -> Option<&str> {
        self.parameters.iter().find(|(name, _)| name == wanted).map(|(_, value)| &**value)
    }

    pub(crate) fn with(self, name: &str, value: impl Display) -> Self {
        let (mut link, value) = (self.without(name), value.to_string());
        if !value.is_empty() {
            link.parameters.push((name.to_owned(), value));
        }
        link
    }

    pub(crate) fn without(mut self, unwanted: &str) -> Self {
        self.parameters.retain(|(name, _)| name != unwanted);
        self
    }

    pub(crate) fn with_path(self, path: &str) -> Self {
        Self { path: path.to_owned(), ..self }
    }
}

impl Display for PageUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.path)?;
        if self.parameters.is_empty() {
            return Ok(());
        }
        let mut query = form_urlencoded::Serializer::new(String::new());
        write!(f, "?{}", query.extend_pairs(&self.parameters).finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_round_trip() {
        let text = "a&b=c #d/ü+%";
        let link = PageUrl::new("/logs")
            .with("text", text)
            .with("level", "")
            .with("app", 1)
            .with("app", 2);
        let read = PageUrl::from_uri(&link.to_string().parse().unwrap());
        assert_eq!(
            (read.get("text"), read.get("level"), read.get("app")),
            (Some(text), None, Some("2"))
        );
    }
}
