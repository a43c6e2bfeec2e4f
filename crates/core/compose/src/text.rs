//! Interpolation of `$NAME` and `${NAME:-default}` (Compose specification, "Interpolation").

/// Bounds the recursion through defaults within defaults.
const DEPTH_MAX: usize = 16;
/// Bounds a value, because the lines of an env file can double it repeatedly.
const TEXT_BYTES_MAX: usize = 1 << 20;

pub(crate) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// An interpolated string that records which parts came from variables, so that a manifest can
/// refer to a password instead of containing it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ComposeText {
    value: String,
    pieces: Vec<TextPiece>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextPiece {
    pub value: String,
    /// The variable's name and form; `None` for literal text.
    pub variable: Option<(String, VariableForm)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VariableForm {
    /// `${NAME:-text}`
    Default(String),
    /// An empty piece that marks a use that no reference can express, such as `${NAME:+text}`.
    Evaluated,
    /// `${NAME:?message}` without a value.
    Missing(String),
    /// `$NAME` with a value.
    Set,
    /// `$NAME` without a value.
    Unset,
}

impl ComposeText {
    pub fn literal(text: &str) -> Self {
        let mut literal = Self::default();
        literal.push_literal(text);
        literal
    }

    pub(crate) fn variable(name: &str, value: &str) -> Self {
        let mut text = Self::default();
        text.push_variable(name, VariableForm::Set, value);
        text
    }

    /// # Errors
    /// Fails if a `${...}` is invalid, or the result is too long.
    pub fn interpolate(text: &str, lookup: Lookup) -> Result<Self, &'static str> {
        let (mut result, mut rest) = (Self::default(), text);
        while let Some((before, after)) = rest.split_once('$') {
            result.push_literal(before);
            let (expression, tail) = match after.strip_prefix('{') {
                Some(inner) => split_at_closing_brace(inner).ok_or(INVALID)?,
                None => split_name(after),
            };
            if tail.len() == after.len() {
                result.push_literal("$");
                rest = after.strip_prefix('$').unwrap_or(after);
            } else {
                result.push_expression(expression, lookup)?;
                rest = tail;
            }
            if result.value.len() > TEXT_BYTES_MAX {
                return Err("the value is longer than 1 MiB");
            }
        }
        result.push_literal(rest);
        Ok(result)
    }

    pub fn as_str(&self) -> &str {
        &self.value
    }

    pub fn pieces(&self) -> &[TextPiece] {
        &self.pieces
    }

    pub fn variables(&self) -> impl Iterator<Item = &(String, VariableForm)> {
        self.pieces.iter().filter_map(|piece| piece.variable.as_ref())
    }

    /// Returns the text in manifest syntax. `reference` returns what to write between `${` and `}`
    /// for a piece, or `None` to write its value.
    pub fn template(&self, mut reference: impl FnMut(&TextPiece) -> Option<String>) -> String {
        let (mut template, mut literal) = (String::new(), String::new());
        for piece in &self.pieces {
            let Some(reference) = reference(piece) else {
                literal += &piece.value;
                continue;
            };
            let dollars = &literal[literal.trim_end_matches('$').len()..];
            template += &format!("{}{dollars}${{{reference}}}", escape_references(&literal));
            literal.clear();
        }
        template + &escape_references(&literal)
    }

    /// Returns `value` as a text that was computed from this one.
    pub(crate) fn derive(&self, value: &str) -> Self {
        let mut derived = Self::literal(value);
        self.pieces.iter().for_each(|piece| derived.mark_evaluated(piece));
        derived
    }

    /// Splits `NAME=value`.
    pub(crate) fn split_assignment(&self) -> Option<(&str, Self)> {
        let index = self.pieces.iter().position(|piece| piece.value.contains('='))?;
        let mut value = Self::literal(self.pieces[index].value.split_once('=')?.1);
        value.mark_evaluated(&self.pieces[index]);
        self.pieces[index + 1..].iter().for_each(|piece| value.push(piece.clone()));
        Some((self.value.split_once('=')?.0, value))
    }

    pub(crate) fn push(&mut self, piece: TextPiece) {
        self.value += &piece.value;
        match self.pieces.last_mut() {
            Some(last) if last.variable.is_none() && piece.variable.is_none() => {
                last.value += &piece.value;
            }
            _ => self.pieces.push(piece),
        }
    }

    pub(crate) fn push_literal(&mut self, text: &str) {
        self.push(TextPiece { value: text.to_owned(), variable: None });
    }

    fn mark_evaluated(&mut self, piece: &TextPiece) {
        if let Some((name, _)) = &piece.variable {
            self.push_variable(name, VariableForm::Evaluated, "");
        }
    }

    fn push_variable(&mut self, name: &str, form: VariableForm, value: &str) {
        self.push(TextPiece { value: value.to_owned(), variable: Some((name.to_owned(), form)) });
    }

    /// Appends the value of an expression such as `NAME:-default`.
    fn push_expression(&mut self, expression: &str, lookup: Lookup) -> Result<(), &'static str> {
        let (name, modifier) = split_name(expression);
        if name.is_empty() || modifier == ":" {
            return Err(INVALID);
        }
        let value = lookup(name).filter(|value| !(value.is_empty() && modifier.starts_with(':')));
        let mut chars = modifier.strip_prefix(':').unwrap_or(modifier).chars();
        let operator = chars.next();
        let operand = Self::interpolate(chars.as_str(), lookup)?;
        let is_plain = operand.variables().next().is_none() && !operand.value.contains('}');
        match (operator, value.as_deref()) {
            (None | Some('?'), Some(value)) => self.push_variable(name, VariableForm::Set, value),
            (None, None) => self.push_variable(name, VariableForm::Unset, ""),
            (Some('?'), None) => self.push_variable(name, VariableForm::Missing(operand.value), ""),
            (Some('-'), value) if is_plain => {
                let form = VariableForm::Default(operand.value.clone());
                self.push_variable(name, form, value.unwrap_or(&operand.value));
            }
            (Some(operator @ ('-' | '+')), value) => {
                self.push_variable(name, VariableForm::Evaluated, "");
                match (operator, value) {
                    ('-', Some(value)) => self.push_variable(name, VariableForm::Set, value),
                    ('+', None) => {}
                    _ => operand.pieces.into_iter().for_each(|piece| self.push(piece)),
                }
            }
            _ => return Err(INVALID),
        }
        Ok(())
    }
}

const INVALID: &str =
    "invalid `${...}`; write ${NAME}, ${NAME:-default}, or `$$` for a dollar sign";

impl TextPiece {
    /// Returns the manifest's reference to the piece's variable, without `${` and `}`.
    pub fn reference(&self) -> Option<String> {
        let (name, form) = self.variable.as_ref()?;
        match form {
            VariableForm::Default(default) => Some(format!("env.{name}:-{default}")),
            VariableForm::Evaluated => None,
            VariableForm::Missing(_) | VariableForm::Set => Some(format!("env.{name}")),
            VariableForm::Unset => Some(format!("env.{name}:-")),
        }
    }
}

/// Escapes the dollar signs that a manifest would read as the start of a reference.
pub(crate) fn escape_references(text: &str) -> String {
    synod_spec::Template::literal(text).to_string()
}

pub(crate) fn is_variable_name(text: &str) -> bool {
    split_name(text).1.is_empty()
}

fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|first: char| first.is_ascii_digit()) {
        return ("", text);
    }
    let rest = text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
    text.split_at(text.len() - rest.len())
}

fn split_at_closing_brace(text: &str) -> Option<(&str, &str)> {
    let mut depth = 0;
    for (index, c) in text.char_indices() {
        match c {
            '{' if depth == DEPTH_MAX => return None,
            '{' => depth += 1,
            '}' if depth == 0 => return Some((&text[..index], &text[index + 1..])),
            '}' => depth -= 1,
            _ => {}
        }
    }
    None
}
