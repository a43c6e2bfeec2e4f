//! The programs behind a service's words: what shells, and programs such as `sudo`, run in the end.
//!
//! Only hints rest on this, so it reads shell scripts as far as people write them into manifests:
//! quotes, lists of commands, substitutions as parts of words. Loops and functions are commands like
//! others here, and a here-document ends the reading.

/// Programs that fill in variables.
const SHELLS: [&str; 7] = ["ash", "bash", "dash", "fish", "ksh", "sh", "zsh"];

/// Words that stand before a command, or after the last one.
const KEYWORDS: [&str; 15] = [
    "!", "builtin", "busybox", "command", "do", "done", "elif", "else", "fi", "if", "then",
    "until", "while", "{", "}",
];

/// A program that runs the one that is meant.
struct Wrapper {
    name: &'static str,
    /// Options whose value is a word of its own.
    options: &'static [&'static str],
    /// How many words stand before the program.
    words: usize,
}

const fn wrapper(name: &'static str, options: &'static [&'static str], words: usize) -> Wrapper {
    Wrapper { name, options, words }
}

const WRAPPERS: [Wrapper; 22] = [
    wrapper("chpst", &["-b", "-d", "-e", "-l", "-m", "-n", "-o", "-p", "-u", "-U"], 0),
    wrapper("chrt", &[], 1),
    wrapper("doas", &["-C", "-u"], 0),
    wrapper("dumb-init", &["-r"], 0),
    wrapper("env", &["-C", "-u"], 0),
    wrapper("exec", &["-a"], 0),
    wrapper("gosu", &[], 1),
    wrapper("ionice", &["-c", "-n"], 0),
    wrapper("nice", &["-n"], 0),
    wrapper("nohup", &[], 0),
    wrapper("runuser", &["-g", "-G", "-u"], 0),
    wrapper("setpriv", &["--groups", "--regid", "--reuid"], 0),
    wrapper("setsid", &[], 0),
    wrapper("setuidgid", &[], 1),
    wrapper("stdbuf", &["-e", "-i", "-o"], 0),
    wrapper("su", &["-g", "-G", "-s"], 0),
    wrapper("su-exec", &[], 1),
    wrapper("sudo", &["-C", "-D", "-g", "-h", "-p", "-u"], 0),
    wrapper("taskset", &[], 1),
    wrapper("time", &["-f", "-o"], 0),
    wrapper("timeout", &["-k", "-s"], 1),
    wrapper("tini", &["-e", "-p"], 0),
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Command {
    /// The program comes first, and there is one.
    pub words: Vec<String>,
    /// A shell goes on without waiting for it.
    pub is_background: bool,
}

impl Command {
    /// The program's name without its directory.
    pub fn program(&self) -> &str {
        base(&self.words[0])
    }

    /// The word after `option`.
    pub fn value(&self, option: &str) -> Option<&str> {
        let at = self.words.iter().position(|word| word == option)?;
        self.words.get(at + 1).map(String::as_str)
    }
}

/// Returns the commands that an argument list runs, in order, without shells and wrappers.
pub fn unwrap_commands(words: Vec<String>) -> Vec<Command> {
    let mut found = Vec::new();
    unwrap(Command { words, is_background: false }, &mut found);
    found
}

/// Whether one of the words is a shell.
pub fn has_shell(words: &[String]) -> bool {
    words.iter().any(|word| SHELLS.contains(&base(word)))
}

fn base(program: &str) -> &str {
    program.rsplit('/').next().unwrap_or(program)
}

/// Takes shells and wrappers away, and adds what is left.
fn unwrap(mut command: Command, found: &mut Vec<Command>) {
    loop {
        let first = command.words.iter().position(|word| !is_assignment(word));
        command.words.drain(..first.unwrap_or(command.words.len()));
        let Some(program) = command.words.first().map(|word| base(word).to_owned()) else { return };
        let known = WRAPPERS.iter().find(|wrapper| wrapper.name == program);
        if SHELLS.contains(&program.as_str()) || ["runuser", "su"].contains(&program.as_str()) {
            let is_script = |word: &String| {
                word.starts_with('-') && !word.starts_with("--") && word.ends_with('c')
            };
            if let Some(at) = command.words.iter().position(is_script) {
                let script = command.words.get(at + 1).map(|script| split_script(script));
                let before = found.len();
                script.into_iter().flatten().for_each(|part| unwrap(part, found));
                if let Some(last) = found[before..].last_mut() {
                    last.is_background |= command.is_background;
                }
                return;
            }
        }
        let own = match known {
            Some(wrapper) => wrapper.own_words(&command.words),
            None if KEYWORDS.contains(&program.as_str()) => 1,
            None => return found.push(command),
        };
        command.words.drain(..own);
    }
}

impl Wrapper {
    /// How many of the words are not of the program that it runs.
    fn own_words(&self, words: &[String]) -> usize {
        let mut at = 1;
        let mut left = self.words;
        while let Some(word) = words.get(at) {
            match word.as_str() {
                "--" => return at + 1 + left.min(words.len() - at - 1),
                option if option.starts_with('-') => {
                    at += if self.options.contains(&option) { 2 } else { 1 };
                }
                _ if left > 0 => {
                    left -= 1;
                    at += 1;
                }
                _ => break,
            }
        }
        at.min(words.len())
    }
}

/// Whether this is `NAME=value`, which shells take as a variable before a command.
pub fn is_assignment(word: &str) -> bool {
    let Some((name, _)) = word.split_once('=') else { return false };
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    !name.is_empty() && name.chars().all(is_part) && !name.starts_with(|c: char| c.is_ascii_digit())
}

/// The commands of a shell's script.
pub fn split_script(script: &str) -> Vec<Command> {
    let mut commands = vec![Command::default()];
    let mut word: Option<String> = None;
    let mut rest = script.chars().peekable();
    while let Some(next) = rest.next() {
        let own = commands.last_mut().expect("there is always one");
        match next {
            '#' if word.is_none() => while rest.next_if(|next| *next != '\n').is_some() {},
            '\'' | '"' | '`' => quoted(next, &mut rest, word.get_or_insert_default()),
            '\\' => word.get_or_insert_default().extend(rest.next()),
            '$' if rest.peek() == Some(&'(') => {
                substitution(&mut rest, word.get_or_insert_default());
            }
            // The file is no argument, but it does no harm as one.
            '&' | '<' | '>' if next != '&' || rest.peek() == Some(&'>') => {
                own.words.extend(word.take());
                let is_document = next == '<' && rest.peek() == Some(&'<');
                while rest.next_if(|next| ['<', '>', '&'].contains(next)).is_some() {}
                if is_document {
                    break;
                }
            }
            ';' | '&' | '|' | '(' | ')' | '\n' => {
                own.words.extend(word.take());
                own.is_background = next == '&' && rest.next_if_eq(&'&').is_none();
                if !own.words.is_empty() {
                    commands.push(Command::default());
                }
            }
            blank if blank.is_ascii_whitespace() => own.words.extend(word.take()),
            other => word.get_or_insert_default().push(other),
        }
    }
    let own = commands.last_mut().expect("there is always one");
    own.words.extend(word);
    commands.retain(|command| !command.words.is_empty());
    commands
}

fn quoted(quote: char, rest: &mut std::iter::Peekable<std::str::Chars<'_>>, word: &mut String) {
    while let Some(next) = rest.next() {
        match next {
            end if end == quote => return,
            '\\' if quote != '\'' => word.extend(rest.next()),
            other => word.push(other),
        }
    }
}

/// `$(...)` as it stands, for nobody knows what it gives.
fn substitution(rest: &mut std::iter::Peekable<std::str::Chars<'_>>, word: &mut String) {
    let mut open = 0;
    word.push('$');
    for next in rest.by_ref() {
        word.push(next);
        open += i32::from(next == '(') - i32::from(next == ')');
        if open == 0 {
            return;
        }
    }
}
