//! Parses `.env` files, as Docker Compose and the dotenv libraries do.
//!
//! The format has no standard. Where parsers disagree, a value stays as written: `pa$word` is
//! unchanged unless a variable `word` exists.

use std::collections::BTreeMap;

type EnvVars = BTreeMap<String, String>;

/// A syntax error in an env file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct EnvFileError {
    /// The 1-based line number.
    pub line: usize,
    /// The error and its fix. Never includes a value, which may be secret.
    pub message: String,
}

/// Parses an env file. `lookup` resolves the names in `$NAME`, `${NAME}` and `${NAME:-default}`,
/// given the variables of the preceding lines.
///
/// A line with only a name is ignored. Other tools use it to pass on a variable of the caller, but
/// instances inherit all of those.
///
/// # Errors
/// Fails at the first malformed line.
pub fn parse_env_file(
    text: &str,
    lookup: &dyn Fn(&EnvVars, &str) -> Option<String>,
) -> Result<EnvVars, EnvFileError> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let mut variables = EnvVars::new();
    let mut rest = text.as_str();
    while !rest.is_empty() {
        let fail = |message: &str| {
            let line = text[..text.len() - rest.len()].matches('\n').count() + 1;
            EnvFileError { line, message: message.to_owned() }
        };
        let (line, after) = rest.split_once('\n').unwrap_or((rest, ""));
        let Some((name, value)) = split_assignment(line).map_err(fail)? else {
            rest = after;
            continue;
        };
        let quote = value.trim_start().chars().next().filter(|first| "'\"`".contains(*first));
        let expand =
            |text: &str, is_quoted| expand(text, is_quoted, &|name: &str| lookup(&variables, name));
        let value =
            match quote {
                Some(quote) => {
                    // A quoted value may span several lines.
                    let start = rest.len() - after.len() - usize::from(rest.len() > line.len());
                    let start = start - value.trim_start().len() + 1;
                    let (inner, end) = split_at_closing_quote(&rest[start..], quote).ok_or_else(|| {
                    fail("the quote is not closed; if the quote is part of the value, wrap the \
                         value in different quotes")
                })?;
                    let (tail, next) = end.split_once('\n').unwrap_or((end, ""));
                    if !matches!(tail.trim_start().chars().next(), None | Some('#')) {
                        return Err(fail(
                            "only a comment may follow a closing quote; put '...' around the value",
                        ));
                    }
                    let value = match quote {
                        '"' => expand(inner, true).map_err(|message| fail(&message))?,
                        '\'' => inner.replace("\\'", "'"),
                        _ => inner.to_owned(),
                    };
                    rest = next;
                    value
                }
                None => {
                    let value =
                        expand(strip_comment(value), false).map_err(|message| fail(&message))?;
                    rest = after;
                    value
                }
            };
        variables.insert(name.to_owned(), value);
    }
    Ok(variables)
}

/// Splits a line into name and raw value. Returns `None` if it assigns nothing.
fn split_assignment(line: &str) -> Result<Option<(&str, &str)>, &'static str> {
    // Concatenated files can have a byte order mark on any line.
    let line = line.trim_start_matches('\u{feff}').trim_start();
    if line.is_empty() || line.starts_with('#') {
        return Ok(None);
    }
    let exported = line.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t']));
    let line = exported.unwrap_or(line).trim_start();
    let is_name = |text: &str| {
        let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
        !text.is_empty() && text.bytes().all(is_name_byte)
    };
    match line.split_once(['=', ':']) {
        Some((name, value)) if is_name(name.trim_end()) => Ok(Some((name.trim_end(), value))),
        None if is_name(strip_comment(line)) => Ok(None),
        _ => Err("expected NAME=value, or a comment that begins with #"),
    }
}

/// Trims an unquoted value and removes its comment, which starts at a `#` after whitespace.
fn strip_comment(value: &str) -> &str {
    let comment =
        value.match_indices('#').find(|(index, _)| value[..*index].ends_with([' ', '\t']));
    value[..comment.map_or(value.len(), |(index, _)| index)].trim()
}

fn split_at_closing_quote(text: &str, quote: char) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    for (index, character) in text.char_indices() {
        if character == quote && !is_escaped {
            return Some((&text[..index], &text[index + quote.len_utf8()..]));
        }
        is_escaped = character == '\\' && !is_escaped && quote != '`';
    }
    None
}

/// Substitutes references and, if `is_quoted`, decodes escapes such as `\n`.
fn expand(
    text: &str,
    is_quoted: bool,
    lookup: &dyn Fn(&str) -> Option<String>,
) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = text;
    while let Some(index) = rest.find(['$', '\\']) {
        out.push_str(&rest[..index]);
        rest = &rest[index..];
        if let Some((value, after)) = resolve_reference(rest, lookup) {
            out.push_str(&value?);
            rest = after;
            continue;
        }
        let escaped = rest[1..].chars().next().filter(|_| rest.starts_with('\\'));
        let unescaped = match escaped {
            Some('$') => Some('$'),
            Some('n') if is_quoted => Some('\n'),
            Some('r') if is_quoted => Some('\r'),
            Some('t') if is_quoted => Some('\t'),
            Some(literal @ ('"' | '\'' | '\\')) if is_quoted => Some(literal),
            _ => None,
        };
        out.push_str(if unescaped.is_some() { "" } else { &rest[..1] });
        out.extend(unescaped);
        rest = &rest[1 + usize::from(unescaped.is_some())..];
    }
    Ok(out + rest)
}

/// Resolves the reference at the start of `text`, and returns its value and the remaining text. An
/// undefined `$name` is not a reference: it is probably part of a password.
fn resolve_reference<'a>(
    text: &'a str,
    lookup: &dyn Fn(&str) -> Option<String>,
) -> Option<(Result<String, String>, &'a str)> {
    let text = text.strip_prefix('$')?;
    let braced = text.strip_prefix('{');
    let text = braced.unwrap_or(text);
    let is_name_char = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let (name, after) = text.split_at(text.find(|next| !is_name_char(next)).unwrap_or(text.len()));
    if name.is_empty() || name.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    if braced.is_none() {
        return Some((Ok(lookup(name)?), after));
    }
    let (inside, after) = after.split_at(closing_brace(after)?);
    let operation = inside.strip_prefix(':');
    let set = lookup(name).filter(|value| operation.is_none() || !value.is_empty());
    // `${log-dir}` is a placeholder of the program.
    if !inside.is_empty() && operation.is_none() && name.contains(char::is_lowercase) {
        return None;
    }
    let value = match operation.unwrap_or(inside).split_at_checked(1) {
        Some(("-", default)) => set.map_or_else(|| expand(default, false, lookup), Ok),
        Some(("+", other)) => expand(set.map_or("", |_| other), false, lookup),
        Some(("?", _)) => {
            set.ok_or_else(|| format!("{name} is required; set it in the environment"))
        }
        _ if inside.is_empty() => Ok(set.unwrap_or_default()),
        _ => return None,
    };
    Some((value, &after[1..]))
}

/// Returns the index of the `}` that closes a brace opened before `text`.
fn closing_brace(text: &str) -> Option<usize> {
    let mut depth = 1;
    text.find(|character| {
        depth += i32::from(character == '{') - i32::from(character == '}');
        depth == 0
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `text` in an environment with `HOME` and an empty `EMPTY`.
    fn read(text: &str) -> Result<Vec<String>, EnvFileError> {
        let variables = parse_env_file(text, &|defined, name| match name {
            "HOME" => Some("/h".to_owned()),
            "EMPTY" => Some(String::new()),
            _ => defined.get(name).cloned(),
        })?;
        Ok(variables.iter().map(|(name, value)| format!("{name}={value}")).collect())
    }

    #[test]
    fn parses_common_syntax() {
        for (text, expected) in [
            ("", &[][..]),
            ("\u{feff}A=1\r\n\u{feff}B=2\r\n", &["A=1", "B=2"]),
            ("# c\n\n  A=1  \nexport B=2\nexport\tC=3", &["A=1", "B=2", "C=3"]),
            ("A = 1\nB: 2\nA=3", &["A=3", "B=2"]),
            ("A=\nB=   \nC= # nothing\nD=''", &["A=", "B=", "C=", "D="]),
            ("A=b # c\nB=b#c\nC=#fff", &["A=b", "B=b#c", "C=#fff"]),
            ("OPTS=-Xmx1g -Xms1g", &["OPTS=-Xmx1g -Xms1g"]),
            ("URL=postgres://u:p@h/d?a=b&c=d", &["URL=postgres://u:p@h/d?a=b&c=d"]),
            ("JSON={\"a\": [1, 2]}", &["JSON={\"a\": [1, 2]}"]),
            ("spring.profiles.active=dev\nmy-name=1", &["my-name=1", "spring.profiles.active=dev"]),
            ("HOME\nexport PATH\nA=1", &["A=1"]),
            (
                "A='x # y' # c\nB=\"x # y\"#c\nC=`it's \"x\"`",
                &["A=x # y", "B=x # y", "C=it's \"x\""],
            ),
            ("A='a\\nb $HOME'\nB=\"a\\nb\\t\\\"$HOME\\\"\"", &["A=a\\nb $HOME", "B=a\nb\t\"/h\""]),
            ("A='Let\\'s go'\nB=it's", &["A=Let's go", "B=it's"]),
            (
                "K=\"-----BEGIN\nabc=\n\"\nL='a\r\nb'\nM=1",
                &["K=-----BEGIN\nabc=\n", "L=a\nb", "M=1"],
            ),
            ("A=C:\\dir\\new", &["A=C:\\dir\\new"]),
            ("A=1\nB=${A}/$A/$HOME/x\nC=${NO}.", &["A=1", "B=1/1//h/x", "C=."]),
            ("A=${NO:-d}${EMPTY:-e}${HOME:-f}\nB=${NO:-${HOME}/x}", &["A=de/h", "B=/h/x"]),
            (
                "A=pa$word$$1\\$HOME\nB=$2y$10$abc\nC=100$",
                &["A=pa$word$$1$HOME", "B=$2y$10$abc", "C=100$"],
            ),
            ("A=${NO-d}${EMPTY-e}${HOME:?x}${HOME:+y}${EMPTY:+z}", &["A=d/hy"]),
            ("A=${log-dir}${PORT:80}", &["A=${log-dir}${PORT:80}"]),
            ("A=${db.host} ${x", &["A=${db.host} ${x"]),
        ] {
            assert_eq!(
                read(text).as_deref(),
                Ok(&expected.iter().map(|line| (*line).to_owned()).collect::<Vec<_>>()[..]),
                "{text:?}"
            );
        }
    }

    #[test]
    fn error_has_line_but_no_value() {
        for (text, expected) in [
            ("A=1\nhello secret\n", "line 2: expected NAME=value"),
            ("A='\n\n'\n=secret", "line 4: expected NAME=value"),
            ("\nA=\"secret\nB=1\n", "line 2: the quote is not closed"),
            ("A=\"{\"secret\": 1}\"", "line 1: only a comment may follow"),
        ] {
            let error = read(text).unwrap_err().to_string();
            assert!(error.starts_with(expected) && !error.contains("secret"), "{error}");
        }
    }
}
