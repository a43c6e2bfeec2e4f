//! Parses env files by Compose's rules. A manifest's rules differ: they leave `$$` and an unset
//! `$NAME` as written, and prefer the file's own variables to the caller's.

use crate::Variables;
use crate::node::ComposeError;
use crate::text::{ComposeText, Lookup, VariableForm};

/// Adds the variables of `file` to `variables`. In references, `outer` takes precedence over them.
/// Errors never include a value.
pub(crate) fn parse(
    file: &str,
    text: &str,
    outer: Lookup,
    variables: &mut Variables,
) -> Result<(), ComposeError> {
    let mut rest = text.trim_start_matches('\u{feff}').trim_start();
    while !rest.is_empty() {
        let after = parse_statement(rest, outer, variables).map_err(|message| {
            let line = text[..text.len() - rest.len()].matches('\n').count() + 1;
            ComposeError { file: file.to_owned(), line, message }
        })?;
        rest = after.trim_start();
    }
    Ok(())
}

/// Like [`parse`], for `format: raw`, in which quotes and dollar signs are ordinary text.
pub(crate) fn parse_raw(text: &str, outer: Lookup, variables: &mut Variables) {
    for line in text.lines().map(str::trim_start).filter(|line| !line.starts_with('#')) {
        variables.extend(match line.split_once('=') {
            Some((name, value)) => Some((name.to_owned(), value.to_owned())),
            None => outer(line).map(|value| (line.to_owned(), value)),
        });
    }
}

/// Parses the assignment or comment at the start of `text`, and returns the remaining text.
fn parse_statement<'a>(
    text: &'a str,
    outer: Lookup,
    variables: &mut Variables,
) -> Result<&'a str, String> {
    let text =
        text.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t'])).unwrap_or(text);
    let (line, next_lines) = text.split_once('\n').unwrap_or((text, ""));
    if line.starts_with('#') {
        return Ok(next_lines);
    }
    let separator = line.find(['=', ':']);
    let name = line[..separator.unwrap_or(line.len())].trim();
    if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
        return Err("expected NAME=value, or a comment that begins with #".to_owned());
    }
    let Some(separator) = separator else {
        variables.extend(outer(name).map(|value| (name.to_owned(), value)));
        return Ok(next_lines);
    };
    let written = text[separator + 1..].trim_start_matches([' ', '\t']);
    let (source, rest) = match written.chars().next() {
        Some(quote @ ('"' | '\'')) => {
            unquote(&written[1..], quote).ok_or("the quote is not closed")?
        }
        _ => {
            let value = line[separator + 1..].trim_start().split(" #").next().unwrap_or_default();
            (value.trim_end().to_owned(), next_lines)
        }
    };
    let lookup = |name: &str| outer(name).or_else(|| variables.get(name).cloned());
    let value = ComposeText::interpolate(&source, &lookup)?;
    if let Some((name, _)) =
        value.variables().find(|(_, form)| matches!(form, VariableForm::Missing(_)))
    {
        return Err(format!("the required variable {name} has no value"));
    }
    variables.insert(name.to_owned(), value.as_str().to_owned());
    Ok(rest)
}

/// Returns the text before the closing quote, ready for interpolation, and the text after it.
fn unquote(text: &str, quote: char) -> Option<(String, &str)> {
    let (mut value, mut chars) = (String::new(), text.chars());
    loop {
        match chars.next()? {
            '\\' => match (quote, chars.next()?) {
                (_, c) if c == quote => value.push(c),
                ('"', '$') => value.push_str("$$"),
                ('"', '\\') => value.push('\\'),
                ('"', 'n') => value.push('\n'),
                ('"', 'r') => value.push('\r'),
                ('"', 't') => value.push('\t'),
                (_, c) => value.extend(['\\', c]),
            },
            '\'' if quote == '\'' => return Some((value.replace('$', "$$"), chars.as_str())),
            '"' if quote == '"' => return Some((value, chars.as_str())),
            c => value.push(c),
        }
    }
}
