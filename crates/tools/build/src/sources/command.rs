//! Extracts the commands from `run`, including those in an `sh -c` script.

use std::path::{Path, PathBuf};

use synod_shell::input_words;

use super::language::Language;

/// A program with its arguments, and the directory in which it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ParsedCommand {
    pub(super) dir: PathBuf,
    pub(super) words: Vec<String>,
}

/// Programs that run another program given in their arguments.
const WRAPPERS: [&str; 20] = [
    "bundle",
    "command",
    "dotenv",
    "dumb-init",
    "env",
    "exec",
    "nice",
    "nohup",
    "npx",
    "pdm",
    "pipenv",
    "pnpx",
    "poetry",
    "rye",
    "setsid",
    "stdbuf",
    "sudo",
    "time",
    "tini",
    "uv",
];

/// Returns the commands that `words` executes.
pub(super) fn commands(dir: &Path, words: &[String]) -> Vec<ParsedCommand> {
    let command = ParsedCommand { dir: dir.to_owned(), words: strip_wrappers(words).to_vec() };
    let Some(script) = command.script() else { return vec![command] };
    let (mut dir, mut all) = (dir.to_owned(), Vec::new());
    for words in input_words(script) {
        match strip_wrappers(&words) {
            [cd, to] if cd == "cd" => dir = dir.join(to),
            [program, ..] if program == "tee" => {}
            [] => {}
            words => all.push(ParsedCommand { dir: dir.clone(), words: words.to_vec() }),
        }
    }
    // The words after the script are its arguments, which may also be files. Return them as
    // arguments of the placeholder command `true`.
    let arguments = command.words.iter().skip_while(|word| *word != script).skip(1);
    let words: Vec<_> = ["true".to_owned()].into_iter().chain(arguments.cloned()).collect();
    all.extend((words.len() > 1).then(|| ParsedCommand { dir: command.dir.clone(), words }));
    all
}

impl ParsedCommand {
    /// Returns whether the program reloads itself on changes, and so needs no restart.
    pub(super) fn has_hot_reload(&self) -> bool {
        let Some((program, arguments)) = self.words.split_first() else { return false };
        let has_any = |words: &[&str]| arguments.iter().any(|word| words.contains(&word.as_str()));
        has_any(&["--hot", "--reload", "--watch"])
            || has_any(&["runserver"]) && !has_any(&["--noreload"])
            || match base_name(program) {
                "air" | "nodemon" | "react-scripts" | "watchexec" => true,
                "vite" => !has_any(&["build", "preview"]),
                "astro" | "fastapi" | "next" | "nuxt" => has_any(&["dev"]),
                "flask" => has_any(&["--debug"]),
                "ng" | "vue-cli-service" | "webpack" => has_any(&["serve"]),
                _ => false,
            }
    }

    /// Returns the script of `sh -c`.
    fn script(&self) -> Option<&String> {
        let (program, arguments) = self.words.split_first()?;
        Language::from_tool(base_name(program)).filter(|language| language.is_shell())?;
        let options = arguments.iter().take_while(|word| word.starts_with(['-', '+']));
        let is_command = |word: &String| !word.starts_with("--") && word.ends_with('c');
        let last = options.clone().count();
        if options.into_iter().any(is_command) { arguments.get(last) } else { None }
    }
}

pub(super) fn base_name(program: &str) -> &str {
    program.rsplit('/').next().unwrap_or(program)
}

/// Skips leading variable assignments and wrapper programs.
fn strip_wrappers(words: &[String]) -> &[String] {
    let is_assignment = |word: &String| {
        let name = word.split_once('=').map_or("", |(name, _)| name);
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let start = words.iter().take_while(|word| is_assignment(word)).count();
    let words = &words[start..];
    let Some((program, arguments)) = words.split_first() else { return words };
    if !WRAPPERS.contains(&base_name(program)) {
        return words;
    }
    // Prefer a known tool or a path, since another word may be an option's value.
    let is_program =
        |word: &String| Language::from_tool(base_name(word)).is_some() || word.starts_with("./");
    let is_plain = |word: &String| !word.starts_with('-') && !is_assignment(word) && word != "run";
    let program = arguments.iter().position(is_program);
    match program.or_else(|| arguments.iter().position(is_plain)) {
        Some(index) => strip_wrappers(&arguments[index..]),
        None => words,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(run: &[&str], expected: &[(&str, &str)]) {
        let words: Vec<_> = run.iter().map(|word| (*word).to_owned()).collect();
        let found = commands(Path::new("/srv"), &words);
        let found: Vec<_> = found
            .iter()
            .map(|command| (command.dir.display().to_string(), command.words.join(" ")))
            .collect();
        let found: Vec<_> = found.iter().map(|(dir, words)| (&**dir, &**words)).collect();
        assert_eq!(found, expected, "{run:?}");
    }

    #[test]
    fn strips_wrappers() {
        check(&["./web", "--fast"], &[("/srv", "./web --fast")]);
        check(&["env", "-i", "A=1", "python3", "a.py"], &[("/srv", "python3 a.py")]);
        check(&["poetry", "run", "uvicorn", "app:app"], &[("/srv", "uvicorn app:app")]);
        check(&["bundle", "exec", "puma"], &[("/srv", "puma")]);
        check(&["nice", "-n", "5", "./web"], &[("/srv", "./web")]);
        check(&["sh", "start.sh"], &[("/srv", "sh start.sh")]);
    }

    #[test]
    fn splits_shell_scripts() {
        check(
            &["sh", "-ec", "cd api && A=1 exec python3 'a b.py' > out.txt 2>&1", "x.conf"],
            &[("/srv/api", "python3 a b.py"), ("/srv", "true x.conf")],
        );
        check(
            &["bash", "-c", "./migrate; ./web | tee log &"],
            &[("/srv", "./migrate"), ("/srv", "./web")],
        );
        check(&["sh", "-c", "echo 'open"], &[("/srv", "echo open")]);
    }
}
