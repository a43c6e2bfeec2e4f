//! Converts `healthcheck` to `health.ready`. Ignores the timings, because Synod probes often until
//! a service is ready.

use regex_lite::Captures;
use synod_compose::ComposeNode;

use super::variables;
use crate::command::{escape_references, regex};
use crate::draft::DraftService;

/// Matches a loopback URL in a command, and captures its port and path.
const URL: &str = r#"(?:https?://|(?:curl|wget) .*?)(?:localhost|127\.0\.0\.1|0\.0\.0\.0)(?::([^/\s"']+))?(/[^\s"'\\)]*)?"#;
/// Matches a request that `http:/path` would not reproduce.
const NOT_PLAIN_GET: &str = r"https://| (?:-[HXdu]|--(?:header|request|data|user))\b";

/// Returns the port that the health check connects to, and the check's node.
pub(super) fn port(node: &ComposeNode) -> Option<(u16, &ComposeNode)> {
    let test = node.get("healthcheck")?.get("test")?;
    let line = test.items().iter().filter_map(ComposeNode::text).collect::<Vec<_>>().join(" ");
    Some((regex(URL).captures(&line)?.get(1)?.as_str().parse().ok()?, test))
}

pub(super) fn import(node: &ComposeNode, main_port: Option<u16>, service: &mut DraftService) {
    let check = node.get("healthcheck").filter(|check| check.get_text("disable") != Some("true"));
    let Some(test) = check.and_then(|check| check.get("test")) else { return };
    let texts = || test.items().iter().filter_map(ComposeNode::interpolated);
    let words: Vec<String> = texts().map(variables::redact).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let line = match &words[..] {
        [] | ["NONE", ..] => return,
        ["CMD", words @ ..] => shlex::try_join(words.iter().copied()).unwrap_or_default(),
        ["CMD-SHELL", words @ ..] | words => words.join(" "),
    };
    let is_main_port = |found: &Captures| {
        found
            .get(1)
            .and_then(|port| port.as_str().parse().ok())
            .is_none_or(|port| Some(port) == main_port)
    };
    let url = regex(URL)
        .captures(&line)
        .filter(is_main_port)
        .filter(|_| !regex(NOT_PLAIN_GET).is_match(&line));
    let path = url.map(|found| found.get(2).map_or("/", |path| path.as_str()));
    // Reuse the command only if it has no path, port or variable: paths and ports are only valid in
    // the container, and a variable may hold a secret.
    let has_variable = texts().any(|text| text.variables().next().is_some());
    let is_portable = !has_variable && !regex(r"/|\d\d").is_match(&line);
    match path.filter(|path| !path.contains('$') && !service.ports.is_empty()) {
        Some(path) => service.ready = Some(format!("http:{path}")),
        None if is_portable => {
            service.ready = Some(format!("exec:{}", escape_references(&line)));
        }
        None => {
            let problem =
                format!("its health check `{line}` ({}) is not carried over", test.location());
            service
                .add_issue(problem, "set `health.ready`, as \"http:/healthz\" or \"exec:COMMAND\"");
        }
    }
}
