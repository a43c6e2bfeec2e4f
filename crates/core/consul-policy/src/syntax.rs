//! The part of HCL that policies use: blocks and string attributes. It includes their JSON form.

const MAX_BYTES: usize = 256 * 1024;
const MAX_DEPTH: usize = 8;

/// An error in the text of a policy.
#[derive(Debug, thiserror::Error)]
#[error("Failed to parse ACL rules: line {line}: {message}")]
pub struct RulesError {
    line: usize,
    message: String,
}

/// Calls `visit` with the path and value of each attribute. `key "a" { policy = "read" }` has the
/// path `key`, `a`, `policy`. An empty block has an empty value.
pub(crate) fn visit_attributes(
    text: &str,
    visit: impl FnMut(&[String], &str) -> Result<(), String>,
) -> Result<(), RulesError> {
    let mut parser = Parser { rest: text, path: Vec::new(), visit };
    parser.document().map_err(|message| {
        let line = 1 + text[..text.len() - parser.rest.len()].matches('\n').count();
        RulesError { line, message }
    })
}

struct Parser<'a, F> {
    rest: &'a str,
    path: Vec<String>,
    visit: F,
}

impl<F: FnMut(&[String], &str) -> Result<(), String>> Parser<'_, F> {
    fn document(&mut self) -> Result<(), String> {
        if self.rest.len() > MAX_BYTES {
            return Err("the rules exceed 256 KiB; split them into several policies".into());
        }
        if self.peek() == Some('{') {
            self.value(0)?;
        }
        while self.peek().is_some() {
            self.item(0)?;
        }
        Ok(())
    }

    fn item(&mut self, depth: usize) -> Result<(), String> {
        let parent = self.path.len();
        loop {
            let name = self.name()?;
            self.path.push(name);
            if self.eat('=') || self.eat(':') || self.peek() == Some('{') {
                break;
            }
        }
        self.value(depth)?;
        self.path.truncate(parent);
        self.eat(',');
        Ok(())
    }

    fn value(&mut self, depth: usize) -> Result<(), String> {
        if depth > MAX_DEPTH {
            return Err(format!("blocks are nested more than {MAX_DEPTH} deep"));
        }
        if self.eat('{') {
            if self.peek() == Some('}') {
                (self.visit)(&self.path, "")?;
            }
            while !self.eat('}') {
                self.item(depth + 1)?;
            }
        } else if self.eat('[') {
            if self.peek() == Some(']') {
                (self.visit)(&self.path, "")?;
            }
            while !self.eat(']') {
                self.value(depth + 1)?;
                self.eat(',');
            }
        } else {
            let value = self.string()?;
            (self.visit)(&self.path, &value)?;
        }
        Ok(())
    }

    fn name(&mut self) -> Result<String, String> {
        match self.peek() {
            None => Err("the text ends inside a rule; is a `}` missing?".into()),
            Some('"') => self.string(),
            Some(first) if first.is_alphabetic() || first == '_' => {
                let end = self.rest.find(|c: char| !c.is_alphanumeric() && !"_-.".contains(c));
                let (name, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
                self.rest = rest;
                Ok(name.to_owned())
            }
            Some(other) => Err(format!("unexpected {other:?}")),
        }
    }

    fn string(&mut self) -> Result<String, String> {
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let string =
            strings.next().and_then(Result::ok).ok_or("expected a string in double quotes")?;
        self.rest = &self.rest[strings.byte_offset()..];
        Ok(string)
    }

    fn eat(&mut self, symbol: char) -> bool {
        let found = self.peek() == Some(symbol);
        if found {
            self.rest = &self.rest[symbol.len_utf8()..];
        }
        found
    }

    /// Skips spaces and comments, and returns the next character.
    fn peek(&mut self) -> Option<char> {
        loop {
            self.rest = self.rest.trim_start();
            if self.rest.starts_with('#') || self.rest.starts_with("//") {
                self.rest = self.rest.split_once('\n').map_or("", |(_, rest)| rest);
            } else if let Some((_, rest)) =
                self.rest.strip_prefix("/*").and_then(|rest| rest.split_once("*/"))
            {
                self.rest = rest;
            } else {
                return self.rest.chars().next();
            }
        }
    }
}
