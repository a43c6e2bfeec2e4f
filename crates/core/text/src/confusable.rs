//! Characters that editors, chats and web pages put in the place of those that were meant.

/// What such a character is called, and what to write instead.
pub struct ConfusableChar {
    pub character: char,
    pub name: &'static str,
    pub replacement: &'static str,
}

impl ConfusableChar {
    pub fn lookup(character: char) -> Option<Self> {
        let (name, replacement) = match character {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", "a common space"),
            '\u{1680}' | '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => {
                ("a space of another width", "a common space")
            }
            '\u{200b}' | '\u{2060}' | '\u{feff}' => ("an invisible character", "nothing"),
            '\u{85}' | '\u{2028}' | '\u{2029}' => ("an unusual line break", "a common one"),
            '“' | '”' | '„' | '‟' | '«' | '»' | '＂' => ("a typographic quote", "\""),
            '‘' | '’' | '‚' | '‛' | '′' | '´' | '＇' => ("a typographic quote", "'"),
            '–' | '—' => ("a long dash", "- or --"),
            '‐' | '‑' | '−' => ("no common hyphen", "-"),
            '\u{ff01}'..='\u{ff5e}' => ("a full-width character", "the common one"),
            _ => return None,
        };
        Some(Self { character, name, replacement })
    }

    /// The name and the number, for what cannot be told by eye.
    pub fn describe(&self) -> String {
        format!("{} (U+{:04X})", self.name, u32::from(self.character))
    }
}
