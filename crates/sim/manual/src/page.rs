//! Extracts links, anchors and code from a Markdown page.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

use crate::{DocCommand, repository, shell};

/// A page of GitHub-flavoured Markdown.
#[derive(Clone, Debug)]
pub struct DocPage {
    /// Relative to the repository root.
    pub path: PathBuf,
    pub text: String,
}

/// A code block or an inline code span.
#[derive(Clone, Debug)]
pub struct CodeSnippet {
    /// `file:line`.
    pub location: String,
    /// The block's info string; `None` for inline code.
    pub language: Option<String>,
    /// Without its fences or backticks.
    pub text: String,
}

impl DocPage {
    /// # Panics
    /// Panics if the page cannot be read.
    pub fn read(path: impl AsRef<Path>) -> Self {
        let path = path.as_ref().to_owned();
        let text = fs::read_to_string(repository().join(&path));
        Self { text: text.unwrap_or_else(|error| panic!("{}: {error}", path.display())), path }
    }

    /// Returns the location and target of each link and image.
    #[must_use]
    pub fn links(&self) -> Vec<(String, String)> {
        let link = |(event, range): (Event, Range<usize>)| match event {
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                Some((self.location(&range), dest_url.into_string()))
            }
            _ => None,
        };
        self.events().filter_map(link).collect()
    }

    /// Returns the anchors of all headings.
    #[must_use]
    pub fn anchors(&self) -> Vec<String> {
        let (mut anchors, mut heading) = (Vec::new(), String::new());
        for (event, _) in self.events() {
            match event {
                Event::Start(Tag::Heading { .. }) => heading.clear(),
                Event::Text(text) | Event::Code(text) => heading += &text,
                Event::End(TagEnd::Heading(_)) => anchors.push(anchor(&heading, &anchors)),
                _ => {}
            }
        }
        anchors
    }

    /// Returns all fenced blocks and inline code, in order.
    #[must_use]
    pub fn code(&self) -> Vec<CodeSnippet> {
        let (mut all, mut block) = (Vec::new(), None::<CodeSnippet>);
        for (event, range) in self.events() {
            let code =
                |language, text| CodeSnippet { location: self.location(&range), language, text };
            match (event, &mut block) {
                (Event::Code(text), _) => all.push(code(None, text.into_string())),
                (Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))), _) => {
                    block = Some(code(Some(language.into_string()), String::new()));
                }
                (Event::Text(text), Some(block)) => block.text += &text,
                (Event::End(TagEnd::CodeBlock), _) => all.extend(block.take()),
                _ => {}
            }
        }
        all
    }

    /// Returns the commands in shell blocks and inline code.
    #[must_use]
    pub fn commands(&self) -> Vec<DocCommand> {
        let commands = |code: CodeSnippet| {
            let is_inline = code.language.is_none();
            let script = if is_inline { Some(code.text.clone()) } else { code.script() };
            let all = shell::commands(&script.unwrap_or_default()).into_iter();
            all.map(move |words| DocCommand { location: code.location.clone(), words, is_inline })
        };
        self.code().into_iter().flat_map(commands).collect()
    }

    fn events(&self) -> impl Iterator<Item = (Event<'_>, Range<usize>)> {
        Parser::new_ext(&self.text, Options::ENABLE_TABLES).into_offset_iter()
    }

    fn location(&self, range: &Range<usize>) -> String {
        let line = self.text[..range.start].matches('\n').count() + 1;
        format!("{}:{line}", self.path.display())
    }
}

impl CodeSnippet {
    /// Returns the shell input: all of an `sh` block, or the text after the prompts of a `console`
    /// block.
    #[must_use]
    pub fn script(&self) -> Option<String> {
        match self.language.as_deref()? {
            "sh" => Some(self.text.clone()),
            "console" => Some(console_input(&self.text)),
            _ => None,
        }
    }
}

/// Extracts the commands from a console transcript. A command continues after a backslash and
/// inside quotes.
fn console_input(session: &str) -> String {
    let (mut script, mut command) = (String::new(), String::new());
    for line in session.lines() {
        let typed = if command.is_empty() { line.strip_prefix("$ ") } else { Some(line) };
        let Some(typed) = typed else { continue };
        command += &format!("{typed}\n");
        if !typed.ends_with('\\') && shell::is_complete(&command) {
            script += &std::mem::take(&mut command);
        }
    }
    script + &command
}

/// Returns a heading's anchor by GitHub's rules. Duplicates get a numeric suffix.
fn anchor(heading: &str, existing: &[String]) -> String {
    let is_allowed = |c: &char| c.is_alphanumeric() || [' ', '-', '_'].contains(c);
    let name =
        heading.to_lowercase().chars().filter(is_allowed).collect::<String>().replace(' ', "-");
    let numbered = (1..).map(|number| format!("{name}-{number}"));
    let mut names = std::iter::once(name.clone()).chain(numbered);
    names.find(|name| !existing.contains(name)).expect("the iterator is infinite")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(text: &str) -> DocPage {
        DocPage { path: "a.md".into(), text: text.to_owned() }
    }

    #[test]
    fn anchors_match_github() {
        let page = page("# `[saga.NAME]`\n## Stop, then start\n## Stop, then start\n## 安装 Synod");
        assert_eq!(
            page.anchors(),
            ["saganame", "stop-then-start", "stop-then-start-1", "安装-synod"]
        );
    }

    #[test]
    fn ignores_console_output() {
        let page =
            page("```console\n$ a '1\n2' \\\n  3\nb's output\n$ c\n```\n```text\nd\n```\n`e`");
        let words: Vec<_> = page.commands().into_iter().map(|command| command.words).collect();
        assert_eq!(words, [vec!["a", "1\n2", "3"], vec!["c"], vec!["e"]]);
    }
}
