//! Finds the programs that shells and wrappers such as `sudo` run.

use crate::command::{SimpleCommand, basename, is_assignment};
use crate::script::split_script;

const SHELLS: [&str; 7] = ["ash", "bash", "dash", "fish", "ksh", "sh", "zsh"];

/// Keywords and builtins that surround a command.
const KEYWORDS: [&str; 15] = [
    "!", "builtin", "busybox", "command", "do", "done", "elif", "else", "fi", "if", "then",
    "until", "while", "{", "}",
];

/// A program that runs another program.
struct CommandWrapper {
    name: &'static str,
    /// Options that take their value as a separate word.
    options: &'static [&'static str],
    /// The number of positional arguments before the wrapped program.
    positionals: usize,
}

const fn wrapper(
    name: &'static str,
    options: &'static [&'static str],
    positionals: usize,
) -> CommandWrapper {
    CommandWrapper { name, options, positionals }
}

const WRAPPERS: [CommandWrapper; 22] = [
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

/// Returns the commands that an argument list runs, in order, without shells and wrappers.
pub fn unwrap_commands(words: Vec<String>) -> Vec<SimpleCommand> {
    let mut commands = Vec::new();
    unwrap_into(SimpleCommand { words, is_background: false }, &mut commands);
    commands
}

pub fn has_shell(words: &[String]) -> bool {
    words.iter().any(|word| SHELLS.contains(&basename(word)))
}

/// Strips shells and wrappers from `command`, and appends the remaining commands to `commands`.
fn unwrap_into(mut command: SimpleCommand, commands: &mut Vec<SimpleCommand>) {
    loop {
        let first = command.words.iter().position(|word| !is_assignment(word));
        command.words.drain(..first.unwrap_or(command.words.len()));
        let Some(program) = command.words.first().map(|word| basename(word).to_owned()) else {
            return;
        };
        let matching_wrapper = WRAPPERS.iter().find(|wrapper| wrapper.name == program);
        if SHELLS.contains(&program.as_str()) || ["runuser", "su"].contains(&program.as_str()) {
            let is_script_flag = |word: &String| {
                word.starts_with('-') && !word.starts_with("--") && word.ends_with('c')
            };
            if let Some(index) = command.words.iter().position(is_script_flag) {
                let script = command.words.get(index + 1).map(|script| split_script(script));
                let before = commands.len();
                script.into_iter().flatten().for_each(|part| unwrap_into(part, commands));
                if let Some(last) = commands[before..].last_mut() {
                    last.is_background |= command.is_background;
                }
                return;
            }
        }
        let prefix_len = match matching_wrapper {
            Some(wrapper) => wrapper.prefix_len(&command.words),
            None if KEYWORDS.contains(&program.as_str()) => 1,
            None => return commands.push(command),
        };
        command.words.drain(..prefix_len);
    }
}

impl CommandWrapper {
    /// Returns the number of words before the wrapped program.
    fn prefix_len(&self, words: &[String]) -> usize {
        let mut index = 1;
        let mut remaining = self.positionals;
        while let Some(word) = words.get(index) {
            match word.as_str() {
                "--" => return index + 1 + remaining.min(words.len() - index - 1),
                option if option.starts_with('-') => {
                    index += if self.options.contains(&option) { 2 } else { 1 };
                }
                _ if remaining > 0 => {
                    remaining -= 1;
                    index += 1;
                }
                _ => break,
            }
        }
        index.min(words.len())
    }
}
