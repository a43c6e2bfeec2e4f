//! Unicode look-alikes that editors, chats and web pages substitute for ASCII characters.

/// A confusable character, with descriptions of it and its replacement.
pub struct ConfusableChar {
    pub character: char,
    pub name: &'static str,
    pub replacement: &'static str,
}

impl ConfusableChar {
    pub fn lookup(character: char) -> Option<Self> {
        let (name, replacement) = match character {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", "a normal space"),
            '\u{1680}' | '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => {
                ("a non-ASCII space", "a normal space")
            }
            '\u{200b}' | '\u{2060}' | '\u{feff}' => ("an invisible character", "nothing"),
            '\u{85}' | '\u{2028}' | '\u{2029}' => ("an unusual line break", "a normal line break"),
            '“' | '”' | '„' | '‟' | '«' | '»' | '＂' => ("a typographic quote", "\""),
            '‘' | '’' | '‚' | '‛' | '′' | '´' | '＇' => ("a typographic quote", "'"),
            '–' | '—' => ("a long dash", "- or --"),
            '‐' | '‑' | '−' => ("a non-ASCII hyphen", "-"),
            '\u{ff01}'..='\u{ff5e}' => ("a full-width character", "the ASCII character"),
            _ => return None,
        };
        Some(Self { character, name, replacement })
    }

    /// Returns the name and code point, since the character itself is hard to recognize.
    pub fn describe(&self) -> String {
        format!("{} (U+{:04X})", self.name, u32::from(self.character))
    }
}
