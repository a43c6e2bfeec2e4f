//! Reads the command line and the variables of a service.

use std::collections::BTreeMap;

use synod_shell::{SplitWordsError, is_assignment, split_words};
use synod_spec::{Template, TemplateSegment};
use synod_toml::{NodeValue, TomlEntry, TomlNode};

use crate::reference::ServiceScope;
use crate::section::open_map;
use crate::vars::read_scalar;

pub(crate) const RUN_HELP: &str =
    "the program and its arguments: run = \"./server --fast\" or run = [\"./server\", \"--fast\"]";

/// Reads a list of words, or splits a string into words.
pub(crate) fn read_words(scope: ServiceScope<'_>, node: &TomlNode) -> Option<Vec<Template>> {
    let reader = scope.reader;
    let words: Option<Vec<Template>> = match &node.value {
        NodeValue::Array(nodes) => {
            let read = |node: &TomlNode| match &node.value {
                NodeValue::String(text) => scope.template(node, text),
                _ => reader.string(node).map(|text| Template::literal(&text)),
            };
            let words: Vec<_> = nodes.iter().map(read).collect();
            words.into_iter().collect()
        }
        NodeValue::String(text) => match split_words(text) {
            Ok(words) => words.iter().map(|word| scope.template(node, word)).collect(),
            Err(error) => {
                let help = match error {
                    SplitWordsError::Operator(_) => SHELL_HELP,
                    SplitWordsError::OpenQuote(_) | SplitWordsError::TrailingBackslash => RUN_HELP,
                };
                reader.report_help(node, error.to_string(), help);
                None
            }
        },
        _ => {
            let message = format!("must be a string or a list, found {}", node.kind());
            reader.report_help(node, message, RUN_HELP);
            None
        }
    };
    let words = words?;
    let mut segments = words.iter().flat_map(|word| &word.segments);
    if let Some(secret) = segments.find(|part| matches!(part, TemplateSegment::Secret { .. })) {
        let message = format!("{secret} cannot be an argument, which every user can see");
        reader.report_help(node, message, "pass the secret in env or files");
        return None;
    }
    Some(words)
}

/// Reads a program and its arguments.
pub(crate) fn read_run(scope: ServiceScope<'_>, node: &TomlNode) -> Option<Vec<Template>> {
    let reader = scope.reader;
    let words = read_words(scope, node)?;
    if let Some(name) = variable_before_program(&words) {
        let message = format!("{name}=... is not a program: variable assignments need a shell");
        reader.report_help(node, message, format!("move it to env: env = {{ {name} = \"...\" }}"));
        return None;
    }
    if words.first().is_none_or(|program| program.segments.is_empty()) {
        reader.report_help(node, "the program is empty", RUN_HELP);
        return None;
    }
    Some(words)
}

const SHELL_HELP: &str =
    "for a shell write run = [\"sh\", \"-c\", \"...\"]; quote the word to pass it literally";

pub(crate) fn read_env(
    scope: ServiceScope<'_>,
    node: &TomlNode,
    reserved: &[&str],
) -> Option<BTreeMap<String, Template>> {
    let mut env = Some(BTreeMap::new());
    for entry in open_map(scope.reader, node)? {
        let valid = check_env_name(scope, entry, reserved);
        let value = match &entry.node.value {
            NodeValue::String(text) => scope.template(&entry.node, text),
            _ => read_scalar(scope.reader, &entry.node).map(|text| Template::literal(&text)),
        };
        match (&mut env, value) {
            (Some(env), Some(value)) if valid => {
                env.insert(entry.key.clone(), value);
            }
            _ => env = None,
        }
    }
    env
}

fn check_env_name(scope: ServiceScope<'_>, entry: &TomlEntry, reserved: &[&str]) -> bool {
    let key = entry.key.as_str();
    let message = if key.is_empty() || key.contains(['=', '\0']) {
        format!("{key:?} is not a valid variable name")
    } else if reserved.contains(&key) {
        "is set by Synod for every instance".to_owned()
    } else {
        return true;
    };
    scope.reader.report_at(&entry.key_span, &entry.node.path, message, None);
    false
}

/// Returns `NAME` if the command has the shell-only form `NAME=value program`.
fn variable_before_program(words: &[Template]) -> Option<&str> {
    let Some(TemplateSegment::Literal(first)) = words.first()?.segments.first() else {
        return None;
    };
    let (name, _) = first.split_once('=')?;
    (words.len() > 1 && is_assignment(first)).then_some(name)
}
