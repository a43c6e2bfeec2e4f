//! The grammar. `not` binds most tightly, then `and`, then `or`.

use regex_lite::RegexBuilder;

use crate::expression::{Expression, Match, Operator};

const MAX_BYTES: usize = 16 * 1024;
const MAX_DEPTH: usize = 32;
const MAX_REGEXES: usize = 32;
const MAX_COMPILED_REGEX_BYTES: usize = 64 * 1024;

pub(crate) fn parse(text: &str) -> Result<Expression, String> {
    if text.len() > MAX_BYTES {
        return Err("the expression exceeds 16 KiB".into());
    }
    if text.is_empty() {
        return Ok(Expression::And(Vec::new()));
    }
    let mut parser = Parser { rest: text, regexes: 0 };
    let message = match parser.expression(0) {
        Ok(expression) if parser.rest.is_empty() => return Ok(expression),
        Ok(_) => "expected `and`, `or` or the end".into(),
        Err(message) => message,
    };
    let column = 1 + text[..text.len() - parser.rest.len()].chars().count();
    Err(format!("column {column}: {message}"))
}

struct Parser<'a> {
    rest: &'a str,
    regexes: usize,
}

impl Parser<'_> {
    fn expression(&mut self, depth: usize) -> Result<Expression, String> {
        let mut alternatives = Vec::new();
        while alternatives.is_empty() || self.eat("or") {
            let mut operands = Vec::new();
            while operands.is_empty() || self.eat("and") {
                operands.push(self.operand(depth)?);
            }
            alternatives.push(Expression::And(operands));
        }
        Ok(Expression::Or(alternatives))
    }

    fn operand(&mut self, depth: usize) -> Result<Expression, String> {
        if depth > MAX_DEPTH {
            Err(format!("the expression is nested more than {MAX_DEPTH} deep"))
        } else if self.eat("not") {
            Ok(Expression::Not(Box::new(self.operand(depth + 1)?)))
        } else if self.eat("(") {
            let inner = self.expression(depth + 1)?;
            self.expect(")").map(|()| inner)
        } else {
            self.comparison().map(Expression::Match)
        }
    }

    fn comparison(&mut self) -> Result<Match, String> {
        let start = self.rest;
        let value = self.value()?;
        let negated = self.eat("not");
        if self.eat("in") {
            return Ok(Match {
                selector: self.selector()?,
                operator: Operator::Contains(value),
                negated,
            });
        }
        self.rest = start;
        let selector = self.selector()?;
        let (negated, operator) = if self.eat("==") {
            (false, Operator::Equals(self.value()?))
        } else if self.eat("!=") {
            (true, Operator::Equals(self.value()?))
        } else if self.eat("is") {
            (self.eat("not"), self.expect("empty").map(|()| Operator::IsEmpty)?)
        } else {
            (self.eat("not"), self.search()?)
        };
        Ok(Match { selector, operator, negated })
    }

    fn search(&mut self) -> Result<Operator, String> {
        if self.eat("contains") {
            return self.value().map(Operator::Contains);
        }
        if !self.eat("matches") {
            return Err("expected `==`, `!=`, `in`, `contains`, `matches` or `is empty`".into());
        }
        self.regexes += 1;
        if self.regexes > MAX_REGEXES {
            return Err(format!("there are more than {MAX_REGEXES} regular expressions"));
        }
        let regex = RegexBuilder::new(&self.value()?).size_limit(MAX_COMPILED_REGEX_BYTES).build();
        regex.map(Operator::Matches).map_err(|error| format!("invalid regular expression: {error}"))
    }

    fn selector(&mut self) -> Result<Vec<String>, String> {
        let mut parts = vec![self.word()?];
        loop {
            if self.eat(".") {
                parts.push(self.word()?);
            } else if self.eat("[") {
                parts.push(self.string()?.ok_or("expected a quoted key")?);
                self.expect("]")?;
            } else {
                return Ok(parts);
            }
        }
    }

    fn value(&mut self) -> Result<String, String> {
        self.string()?.map_or_else(|| Ok(self.selector()?.join(".")), Ok)
    }

    fn string(&mut self) -> Result<Option<String>, String> {
        if self.eat("`") {
            let (string, rest) =
                self.rest.split_once('`').ok_or("the string has no closing backtick")?;
            self.rest = rest;
            return Ok(Some(string.to_owned()));
        }
        if !self.rest.starts_with('"') {
            return Ok(None);
        }
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter();
        let Some(Ok(string)) = strings.next() else {
            return Err(
                "the string is not closed or has an invalid escape; backticks need no escapes"
                    .into(),
            );
        };
        self.rest = &self.rest[strings.byte_offset()..];
        Ok(Some(string))
    }

    fn word(&mut self) -> Result<String, String> {
        self.rest = self.rest.trim_start();
        let (word, rest) =
            self.rest.split_at(self.rest.find(|c| !is_word(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        if word.is_empty() {
            Err("expected a selector or value".into())
        } else {
            Ok(word.to_owned())
        }
    }

    fn expect(&mut self, token: &str) -> Result<(), String> {
        if self.eat(token) { Ok(()) } else { Err(format!("expected `{token}`")) }
    }

    /// Skips spaces, and then `token` unless it is only the start of a word.
    fn eat(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        let rest = self
            .rest
            .strip_prefix(token)
            .filter(|rest| !(token.ends_with(is_word) && rest.starts_with(is_word)));
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_-/".contains(c)
}
