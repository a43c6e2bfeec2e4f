//! Translates the conditions of routes.

use regex_lite::escape;
use synod_routing::HttpRoute;
use synod_spec::RouteConditions;

use crate::XdsClientKind;
use crate::proto::{HeaderMatcher, RegexMatcher, RouteMatch, StringMatcher};

/// Returns the conditions besides the path, or `None` if no request of this client can meet them.
pub(super) fn conditions(route: &HttpRoute, kind: XdsClientKind) -> Option<RouteMatch> {
    let RouteConditions { methods, headers, query, exact: _ } = &route.spec.conditions;
    let headers = headers.iter().map(|(name, value)| HeaderMatcher {
        name: name.clone(),
        string_match: Some(StringMatcher { exact: Some(value.clone()), safe_regex: None }),
    });
    let mut matcher = RouteMatch { headers: headers.collect(), ..RouteMatch::default() };
    if kind == XdsClientKind::Grpc {
        // A call is a POST without a query.
        let is_post = methods.is_empty() || methods.iter().any(|method| method == "POST");
        return (is_post && query.is_empty()).then_some(matcher);
    }
    matcher.headers.extend((!methods.is_empty()).then(|| any_method(methods)));
    matcher.headers.extend(query.iter().map(|(name, value)| has_parameter(name, value)));
    Some(matcher)
}

pub(super) fn any_method(methods: &[String]) -> HeaderMatcher {
    header_pattern(":method", Vec::from_iter(methods.iter().map(|method| escape(method))).join("|"))
}

/// Matches the whole target, because Envoy's own matcher of parameters does not decode them.
fn has_parameter(name: &str, value: &str) -> HeaderMatcher {
    let equals = if value.is_empty() { "=?" } else { "=" };
    let (name, value) = (any_encoding(name), any_encoding(value));
    header_pattern(":path", format!(r"[^?]*\?(?:.*&)?{name}{equals}{value}(?:&.*)?"))
}

/// Returns a pattern for each form encoding of `text`.
fn any_encoding(text: &str) -> String {
    let characters = text.chars().map(String::from).map(|character| {
        let encoded = Vec::from_iter(character.bytes().map(|byte| format!("%{byte:02X}"))).concat();
        match &*character {
            " " => format!(r"(?:\+|{encoded})"),
            "+" | "&" => format!("(?i:{encoded})"),
            literal => format!("(?:{}|(?i:{encoded}))", escape(literal)),
        }
    });
    characters.collect()
}

fn header_pattern(name: &str, regex: String) -> HeaderMatcher {
    let safe_regex = Some(RegexMatcher { regex });
    HeaderMatcher {
        name: name.into(),
        string_match: Some(StringMatcher { exact: None, safe_regex }),
    }
}

/// Returns the matches for the route's path, each with the text that it matches. A prefix of whole
/// segments takes two, because gRPC has no such match.
pub(super) fn paths(route: &HttpRoute, conditions: &RouteMatch) -> Vec<(String, RouteMatch)> {
    let whole = |path: &str| {
        (path.to_owned(), RouteMatch { path: Some(path.to_owned()), ..conditions.clone() })
    };
    if route.spec.conditions.exact {
        return vec![whole(&route.path)];
    }
    let path = route.path.trim_end_matches('/');
    let prefix = format!("{path}/");
    let below = (prefix.clone(), RouteMatch { prefix: Some(prefix), ..conditions.clone() });
    (!path.is_empty()).then(|| whole(path)).into_iter().chain([below]).collect()
}

/// Returns a pattern for each spelling of the route's path that the gateway would match or refuse:
/// with parameters, and with repeated or escaped slashes. None of them may reach a laxer route.
pub(super) fn every_spelling(route: &HttpRoute) -> RegexMatcher {
    const SEPARATOR: &str = "(?:(?:;[^/]*)?(?:/|%2[fF]))+";
    let segments = route.segments().map(|segment| segment.map_or("[^/]+".into(), escape));
    let mut regex: String = segments.flat_map(|segment| [SEPARATOR.into(), segment]).collect();
    regex += match route.spec.conditions.exact {
        true => "(?:;[^/]*)?",
        false => "(?:(?:[;/]|%2[fF]).*)?",
    };
    RegexMatcher { regex }
}
