//! Java properties, as `java.util.Properties.load(Reader)` defines them.
//!
//! The tree is a flat map of strings, because `a` and `a.b` may both have values.

use std::collections::BTreeSet;

use super::strip_bom;
use crate::DocumentError;
use crate::node::{Node, NodeKind, merge_entries};

const BLANKS: [char; 3] = [' ', '\t', '\x0c'];
const LINE_BREAKS: [char; 2] = ['\r', '\n'];

pub(super) fn parse(text: &str) -> Result<Node, DocumentError> {
    let mut reader = PropertyReader { size: text.len(), rest: strip_bom(text), line: 1 };
    let mut all = Vec::new();
    while !reader.rest.is_empty() {
        reader.skip_blanks();
        if reader.rest.starts_with(['#', '!']) {
            reader.rest = reader.rest.trim_start_matches(|next| !LINE_BREAKS.contains(&next));
        } else if reader.peek().is_some() {
            all.push(reader.read_entry()?);
        }
        reader.skip_line_break();
    }
    // The last of several equal keys wins.
    let mut entries = Vec::new();
    merge_entries(&mut entries, all);
    Ok(Node::new(NodeKind::Map(entries), 1, None))
}

struct PropertyReader<'a> {
    size: usize,
    rest: &'a str,
    line: usize,
}

impl PropertyReader<'_> {
    fn read_entry(&mut self) -> Result<(String, Node), DocumentError> {
        let line = self.line;
        let key = self.read_until(&['=', ':', ' ', '\t', '\x0c'])?;
        self.skip_blanks();
        self.next_if(|next| matches!(next, '=' | ':'));
        self.skip_blanks();
        let start = self.size - self.rest.len();
        let value = NodeKind::string(&self.read_until(&[])?);
        Ok((key, Node::new(value, line, Some(start..self.size - self.rest.len()))))
    }

    /// Unescapes the text up to a delimiter or the end of the logical line.
    fn read_until(&mut self, delimiters: &[char]) -> Result<String, DocumentError> {
        let mut units = Vec::new();
        while let Some(character) = self.next_if(|next| !delimiters.contains(&next)) {
            let escaped = if character == '\\' { self.next_raw() } else { None };
            let character = match escaped {
                Some('f') => '\x0c',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('t') => '\t',
                Some('u') => {
                    units.push(self.read_code_unit()?);
                    continue;
                }
                other => other.unwrap_or(character),
            };
            units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
        }
        String::from_utf16(&units)
            .map_err(|_| DocumentError::at(self.line, "a `\\u` escape is half of a surrogate pair"))
    }

    fn read_code_unit(&mut self) -> Result<u16, DocumentError> {
        let digits: Option<String> =
            (0..4).map(|_| self.next_if(|next| next.is_ascii_hexdigit())).collect();
        let unit = digits.and_then(|digits| u16::from_str_radix(&digits, 16).ok());
        let message = "`\\u` needs four hexadecimal digits; write `\\\\` for a backslash";
        unit.ok_or_else(|| DocumentError::at(self.line, message))
    }

    /// Skips continuations, and returns the next character of the logical line.
    fn peek(&mut self) -> Option<char> {
        while let Some(rest) = self.rest.strip_prefix('\\')
            && (rest.is_empty() || rest.starts_with(LINE_BREAKS))
        {
            self.rest = rest;
            self.skip_line_break();
            self.rest = self.rest.trim_start_matches(BLANKS);
        }
        self.rest.chars().next().filter(|next| !LINE_BREAKS.contains(next))
    }

    fn next_if(&mut self, accept: impl Fn(char) -> bool) -> Option<char> {
        self.peek().filter(|next| accept(*next)).and_then(|_| self.next_raw())
    }

    fn next_raw(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    fn skip_blanks(&mut self) {
        while self.next_if(|next| BLANKS.contains(&next)).is_some() {}
    }

    fn skip_line_break(&mut self) {
        if let Some(rest) = self.rest.strip_prefix("\r\n").or(self.rest.strip_prefix(LINE_BREAKS)) {
            self.rest = rest;
            self.line += 1;
        }
    }
}

/// Removes the items, such as `hosts[1]`, of each list that `overlay` defines.
pub(crate) fn remove_replaced_lists(root: &mut Node, overlay: &Node) {
    fn list_name(key: &str) -> Option<&str> {
        let (name, index) = key.split_once('[')?;
        index.split_once(']')?.0.parse::<usize>().ok().map(|_| name)
    }
    let replaced: BTreeSet<_> =
        overlay.entries().iter().filter_map(|(key, _)| list_name(key)).collect();
    if let NodeKind::Map(entries) = &mut root.kind {
        entries.retain(|(key, _)| list_name(key).is_none_or(|name| !replaced.contains(name)));
    }
}

pub(super) fn render(root: &Node) -> String {
    root.entries()
        .iter()
        .filter_map(|(key, node)| Some(render_entry(key, &node.scalar()?.text)))
        .collect()
}

pub(crate) fn render_entry(key: &str, value: &str) -> String {
    format!("{}={}\n", escape(key, " =:#!"), escape(value, ""))
}

/// Escapes `text` and each of its `delimiters`. The result is ASCII, which suits both Latin-1 and
/// UTF-8 readers.
pub(crate) fn escape(text: &str, delimiters: &str) -> String {
    let escape_unit = |(index, unit): (usize, u16)| match u8::try_from(unit).map(char::from) {
        Ok(first @ (' ' | '=' | ':')) if index == 0 => format!("\\{first}"),
        Ok(special) if special == '\\' || delimiters.contains(special) => format!("\\{special}"),
        Ok(printable @ ' '..='~') => printable.to_string(),
        Ok(control @ ('\n' | '\r' | '\t')) => control.escape_default().to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().enumerate().map(escape_unit).collect()
}
