//! Converts `healthcheck` to `health.ready`. Ignores the timings, because Synod probes often until
//! a service is ready.

use synod_yaml::YamlNode;

use super::{ComposeFile, variables};
use crate::command::{escape_references, regex};
use crate::draft::DraftService;

/// Matches a loopback URL in a command, and captures its port and path.
const URL: &str = r#"(?:https?://|(?:curl|wget) .*?)(?:localhost|127\.0\.0\.1|0\.0\.0\.0)(?::([^/\s"']+))?(/[^\s"'\\)]*)?"#;

/// Returns the port that the health check connects to, and the check's node.
pub(super) fn port(node: &YamlNode) -> Option<(u16, &YamlNode)> {
    let test = node.get("healthcheck")?.get("test")?;
    let line = test.items().iter().filter_map(YamlNode::text).collect::<Vec<_>>().join(" ");
    Some((regex(URL).captures(&line)?.get(1)?.as_str().parse().ok()?, test))
}

pub(super) fn import(compose: &ComposeFile, node: &YamlNode, service: &mut DraftService) {
    let check = node.get("healthcheck").filter(|check| check.get_text("disable") != Some("true"));
    let Some(test) = check.and_then(|check| check.get("test")) else { return };
    let words: Vec<&str> = test.items().iter().filter_map(YamlNode::text).collect();
    let line = match &words[..] {
        [] | ["NONE", ..] => return,
        ["CMD", words @ ..] => shlex::try_join(words.iter().copied()).unwrap_or_default(),
        ["CMD-SHELL", words @ ..] | words => words.join(" "),
    };
    let path =
        regex(URL).captures(&line).map(|found| found.get(2).map_or("/", |path| path.as_str()));
    // Reuse the command only if it has no path, port or variable: paths and ports are only valid in
    // the container, and a variable may hold a secret.
    let has_variable = words.iter().any(|word| variables::contains_variable(word));
    let is_portable = !has_variable && !regex(r"/|\d\d").is_match(&line);
    match path.filter(|path| !path.contains('$') && !service.ports.is_empty()) {
        Some(path) => service.ready = Some(format!("http:{path}")),
        None if is_portable => {
            service.ready = Some(format!("exec:{}", escape_references(&line.replace("$$", "$"))));
        }
        None => {
            let problem = format!(
                "its health check `{line}` ({}) is not carried over",
                compose.location(test)
            );
            service
                .add_issue(problem, "set `health.ready`, as \"http:/healthz\" or \"exec:COMMAND\"");
        }
    }
}
