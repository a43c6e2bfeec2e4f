//! Detects shell syntax that no shell expands, and confusable characters in `run`.

use synod_shell::has_shell;
use synod_spec::{App, Service, Template};
use synod_text::ConfusableChar;

/// Warns about text in `run` and `env` that is passed literally, probably by mistake.
pub(crate) fn unexpanded_hints(app: &App, service: &Service) -> Vec<String> {
    let name = &service.name;
    let words = service.run_words();
    let mut hints = Vec::new();
    let confusable = words.iter().find_map(|word| find_confusable(word));
    hints.extend(confusable.map(|confusable| {
        let (rendered, replacement) = (confusable.describe(), confusable.replacement);
        format!(
            "service {name} has {rendered} in `run`, which is probably a typo: replace it with \
             {replacement}"
        )
    }));
    if !has_shell(&words) {
        let shell_syntax = words.iter().find_map(|word| find_shell_expansion(word));
        hints.extend(shell_syntax.map(|shell_syntax| {
            let remedy = suggest_replacement(app, service, &shell_syntax);
            format!(
                "service {name} is given {shell_syntax} literally, because no shell reads `run`: \
                 {remedy}"
            )
        }));
    }
    let env_hints = service.env.iter().filter_map(|(key, value)| {
        let shell_syntax = value.segments.iter().find_map(|part| match part {
            synod_spec::TemplateSegment::Literal(text) => {
                find_variable(text).filter(|name| is_known_variable(service, name))
            }
            _ => None,
        })?;
        let remedy = equivalent_reference(app, service, shell_syntax)
            .map(|reference| format!(": write {reference}"));
        Some(format!(
            "service {name} is given ${shell_syntax} literally in env.{key}, because no shell \
             reads it{}",
            remedy.unwrap_or_default()
        ))
    });
    hints.extend(env_hints);
    hints
}

/// Finds a confusable character at the start of `word`, or an invisible one anywhere. Others are
/// often legitimate inside text.
fn find_confusable(word: &str) -> Option<ConfusableChar> {
    let first = word.chars().next().and_then(ConfusableChar::lookup);
    first.or_else(|| {
        word.chars()
            .filter_map(ConfusableChar::lookup)
            .find(|confusable| confusable.replacement == "nothing")
    })
}

/// Returns the first part of `word` that a shell would expand. A word with whitespace is skipped,
/// as it is probably a script for another interpreter.
fn find_shell_expansion(word: &str) -> Option<String> {
    if word.contains(char::is_whitespace) {
        return None;
    }
    if word.starts_with("~/") {
        return Some("~".to_owned());
    }
    if let Some(index) = word.find("$(") {
        return Some(word[index..].to_owned());
    }
    find_variable(word).map(|name| format!("${name}"))
}

/// Returns the first `$NAME` in `text`. Skips names of one or two letters, which usually belong to
/// tools such as `awk`.
fn find_variable(text: &str) -> Option<&str> {
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let names = text.split('$').skip(1);
    let mut names =
        names.map(|rest| &rest[..rest.find(|c| !is_name_char(c)).unwrap_or(rest.len())]);
    names.find(|name| name.len() > 2 && !name.starts_with(|c: char| c.is_ascii_digit()))
}

/// Returns whether `name` is a variable that the service is known to get.
fn is_known_variable(service: &Service, name: &str) -> bool {
    ["HOME", "PATH", "PORT", "USER"].contains(&name)
        || name.starts_with("PORT_")
        || name.starts_with("SYNOD_")
        || name.ends_with("_URL")
        || service.env.contains_key(name)
}

/// Suggests a replacement for `shell_syntax`, such as `~` or `$PORT`.
fn suggest_replacement(app: &App, service: &Service, shell_syntax: &str) -> String {
    let shell = "run = [\"sh\", \"-c\", \"exec ...\"]";
    let name = if shell_syntax == "~" { Some("HOME") } else { shell_syntax.strip_prefix('$') };
    match name.and_then(|name| equivalent_reference(app, service, name)) {
        Some(reference) => format!("write {reference}, or {shell}"),
        None => format!("write {shell}"),
    }
}

/// Returns the manifest reference or literal that is equivalent to the variable `name`.
fn equivalent_reference(app: &App, service: &Service, name: &str) -> Option<String> {
    let is_port_variable = |port: &&synod_spec::Port| {
        name.strip_prefix("PORT_").is_some_and(|own| own == variable_name(&port.name))
    };
    if name == "PORT" && !service.ports.is_empty() {
        return Some("${instance.port}".to_owned());
    }
    if let Some(port) = service.ports.iter().find(is_port_variable) {
        return Some(format!("${{instance.port.{}}}", port.name));
    }
    let own = service.env.get(name).and_then(Template::as_literal);
    if let Some(value) = own.filter(|value| !value.contains('$')) {
        return Some(value.to_owned());
    }
    let is_url_variable =
        |other: &&String| name.strip_suffix("_URL").is_some_and(|own| own == variable_name(other));
    match name {
        "SYNOD_APP" => Some("${app.name}".to_owned()),
        "SYNOD_FILES" => Some("${instance.files}".to_owned()),
        "SYNOD_INSTANCE" => Some("${instance.id}".to_owned()),
        "SYNOD_SLOT" => Some("${instance.slot}".to_owned()),
        // These are set per instance, whereas `${env.NAME}` reads the environment of `synod up`.
        _ if name.starts_with("PORT") || name.starts_with("SYNOD_") => None,
        _ => Some(match app.services.keys().find(is_url_variable) {
            Some(other) => format!("${{service.{other}.url}}"),
            None => format!("${{env.{name}}}"),
        }),
    }
}

fn variable_name(name: &str) -> String {
    name.to_ascii_uppercase().replace('-', "_")
}

#[cfg(test)]
mod tests {
    use crate::tests::hints_for;

    #[test]
    fn warns_about_unexpanded_shell_syntax() {
        let check = |run: &str, part: &str| {
            let hints =
                hints_for(&format!("ports = {{ http = 'auto', db = 'auto' }}\nrun = {run}"))
                    .join("\n");
            assert_eq!(hints.is_empty(), part.is_empty(), "{run}: {hints}");
            assert!(hints.contains(part), "{run}: {hints}");
        };
        check(
            "'web --port $PORT'",
            "given $PORT literally, because no shell reads `run`: write ${instance.port}",
        );
        check("'web --listen=:$PORT_DB'", "write ${instance.port.db}");
        check(
            "'web --level $LOG_LEVEL'",
            "write ${env.LOG_LEVEL}, or run = [\"sh\", \"-c\", \"exec ...\"]",
        );
        check("'web --up $S_URL'", "write ${service.s.url}");
        check(
            "'web $LOG'\nenv.LOG = 'info'",
            "given $LOG literally, because no shell reads `run`: write info",
        );
        check("'~/bin/web'", "given ~ literally, because no shell reads `run`: write ${env.HOME}");
        check("'web --host=$(hostname)'", "given $(hostname) literally");
        check(
            "'web'\nenv.PATH = '/opt/bin:$PATH'",
            "given $PATH literally in env.PATH, because no shell reads it: write ${env.PATH}",
        );
        check(
            "'web'\nenv.ADDRESS = ':$PORT'",
            "env.ADDRESS, because no shell reads it: write ${instance.port}",
        );
        check("'web'\nenv.PASSWORD = 'pa$$word$x'", "");
        check("['sh', '-c', 'exec web --port $PORT']", "");
        check("['/usr/bin/env', 'bash', '-c', 'web $PORT']", "");
        check("'web --port ${instance.port}'", "");
        check("['awk', '{ print $1, $NF }']", "");
        check("['nodemon', '--exec', 'python3 web.py $PORT']", "");
        check("['web', '--cost', '5$', '$x']", "");
    }

    #[test]
    fn warns_about_confusable_characters() {
        let check = |run: &str, part: &str| {
            let hints = hints_for(&format!("run = {run}")).join("\n");
            assert_eq!(hints.is_empty(), part.is_empty(), "{run}: {hints}");
            assert!(hints.contains(part), "{run}: {hints}");
        };
        check(
            "'web –port 1'",
            "a long dash (U+2013) in `run`, which is probably a typo: replace it with - or --",
        );
        check("'web --name “my shop”'", "a typographic quote (U+201C)");
        check(
            "'web\\u200b --fast'".replace("\\u200b", "\u{200b}").as_str(),
            "an invisible character",
        );
        check("['web', 'it’s “good” – or not']", "");
    }
}
