//! Extracts the command, environment, ports and build steps from a Dockerfile.

use crate::command::{RunCommand, escape_references};
use crate::path;

/// A build stage, including everything it inherits from its parent stages.
#[derive(Clone, Debug, Default)]
pub(crate) struct DockerStage {
    name: String,
    /// The external base image.
    pub(crate) base: String,
    pub(crate) workdir: Option<String>,
    pub(crate) env: Vec<(String, String)>,
    pub(crate) exposed: Vec<u16>,
    /// The commands of `RUN`, each with its line.
    pub(crate) steps: Vec<(usize, String)>,
    /// Whether the stage copies files that an earlier stage built.
    pub(crate) copies_build: bool,
    pub(crate) entrypoint: Option<RunCommand>,
    pub(crate) cmd: Option<RunCommand>,
}

/// Parses a Dockerfile and returns the stage `target`, or the last one.
pub(crate) fn parse_stage(text: &str, target: Option<&str>) -> DockerStage {
    let mut stages: Vec<DockerStage> = Vec::new();
    for (line, instruction) in instructions(text) {
        let (word, rest) =
            instruction.split_once(char::is_whitespace).unwrap_or((&instruction, ""));
        let word = word.to_ascii_uppercase();
        if word == "FROM" {
            stages.push(start_stage(without_flags(rest), &stages));
        } else if let Some((stage, earlier_stages)) = stages.split_last_mut() {
            stage.apply_instruction(line, &word, rest.trim(), earlier_stages);
        }
    }
    let wanted =
        |stage: &DockerStage| target.is_none_or(|target| stage.name.eq_ignore_ascii_case(target));
    stages.into_iter().rfind(wanted).unwrap_or_default()
}

/// Returns an image's name without registry, owner and tag.
pub(crate) fn image_name(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image).rsplit('/').next().unwrap_or(image);
    name.split(':').next().unwrap_or(name)
}

fn start_stage(from: &str, stages: &[DockerStage]) -> DockerStage {
    let words: Vec<&str> = from.split_whitespace().collect();
    let base = words.first().copied().unwrap_or_default();
    let parent = stages.iter().find(|stage| stage.name.eq_ignore_ascii_case(base)).cloned();
    let parent = parent.unwrap_or_else(|| DockerStage::from_image(base.to_owned()));
    DockerStage { name: words.get(2).copied().unwrap_or_default().to_owned(), ..parent }
}

impl DockerStage {
    pub(crate) fn from_image(base: String) -> Self {
        Self { base, ..Self::default() }
    }

    /// Handles `COPY --from`: the source stage's steps become part of this stage's build.
    fn apply_copy(&mut self, rest: &str, earlier_stages: &[Self]) {
        let from = rest.split_whitespace().find_map(|word| word.strip_prefix("--from="));
        let by_number = from.and_then(|from| earlier_stages.get(from.parse::<usize>().ok()?));
        let by_name = earlier_stages.iter().find(|stage| Some(&*stage.name) == from);
        for step in by_name.or(by_number).iter().flat_map(|stage| &stage.steps) {
            self.copies_build = true;
            if !self.steps.contains(step) {
                self.steps.push(step.clone());
            }
        }
        self.steps.sort_by_key(|(line, _)| *line);
    }

    fn apply_instruction(&mut self, line: usize, instruction: &str, rest: &str, previous: &[Self]) {
        match instruction {
            "COPY" => self.apply_copy(rest, previous),
            "CMD" => self.cmd = parse_command(rest),
            "ENTRYPOINT" => self.entrypoint = parse_command(rest),
            "ENV" => self.env.extend(parse_env(rest)),
            "EXPOSE" => {
                let port = |word: &str| word.trim_end_matches("/tcp").parse::<u16>().ok();
                self.exposed.extend(rest.split_whitespace().filter_map(port));
            }
            "RUN" => {
                let words = serde_json::from_str::<Vec<String>>(without_flags(rest));
                let script = words.map_or(without_flags(rest).to_owned(), |words| words.join(" "));
                let mut steps: Vec<&str> =
                    script.split("&&").flat_map(|step| step.split(';')).collect();
                // Do not split a script whose later steps depend on earlier ones.
                let mut programs = steps.iter().filter_map(|step| step.split_whitespace().next());
                if programs.any(|word| ["case", "cd", "for", "if", "while"].contains(&word)) {
                    steps = vec![&script];
                }
                let tidy = |step: &str| step.split_whitespace().collect::<Vec<_>>().join(" ");
                self.steps.extend(steps.into_iter().map(|step| (line, tidy(step))));
            }
            "WORKDIR" => {
                let previous = self.workdir.as_deref().unwrap_or("/");
                self.workdir = Some(path::join(previous, rest.trim_matches('"')));
            }
            _ => {}
        }
    }
}

/// Returns each instruction joined into one line, with its first line number.
fn instructions(text: &str) -> Vec<(usize, String)> {
    let mut instructions: Vec<(usize, String)> = Vec::new();
    let (mut continues, mut heredoc) = (false, None::<String>);
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let piece = line.strip_suffix('\\').unwrap_or(line);
        match (instructions.last_mut(), &heredoc) {
            (_, Some(end)) if line == end => heredoc = None,
            (Some((_, instruction)), Some(_)) if !continues => {
                *instruction += &format!("; {piece}");
            }
            (Some((_, instruction)), _) if continues => *instruction += &format!(" {piece}"),
            _ => {
                let (start, end) = piece.split_once("<<").unzip();
                heredoc = end
                    .and_then(|end| end.split_whitespace().next())
                    .map(|end| end.trim_matches(['-', '"', '\'']).to_owned());
                instructions.push((index + 1, start.unwrap_or(piece).to_owned()));
            }
        }
        continues = line.ends_with('\\');
    }
    instructions
}

fn without_flags(mut text: &str) -> &str {
    while text.trim_start().starts_with("--") {
        text = text.trim_start().trim_start_matches(|c: char| !c.is_whitespace());
    }
    text.trim()
}

fn parse_command(text: &str) -> Option<RunCommand> {
    match serde_json::from_str::<Vec<String>>(text) {
        Ok(words) => {
            RunCommand::from_words(words.iter().map(|word| escape_references(word)).collect())
        }
        Err(_) => (!text.is_empty()).then(|| RunCommand::from_shell_line(text)),
    }
}

/// Parses `NAME=value ...` or `NAME value`.
fn parse_env(text: &str) -> Vec<(String, String)> {
    let words = shlex::split(text).unwrap_or_default();
    match &words[..] {
        [name, value @ ..] if !name.contains('=') => vec![(name.clone(), value.join(" "))],
        _ => {
            let pairs = words.iter().filter_map(|word| word.split_once('='));
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"
FROM --platform=$BUILDPLATFORM python:3.11 AS base
WORKDIR /srv
WORKDIR app
ENV A=1 B="two words"
RUN --mount=type=cache,target=/cache \
    # a comment within
    pip install flask && flask --version
FROM base AS dev
env C three words
RUN <<EOF
apk add git
CMD is-no-instruction
EOF
FROM base
EXPOSE 80/tcp 53/udp
CMD ["gunicorn", "app:app"]
"#;

    #[test]
    fn stage_inherits_from_parent() {
        let last = parse_stage(TEXT, None);
        assert_eq!((&*last.base, last.workdir.as_deref()), ("python:3.11", Some("/srv/app")));
        assert_eq!((last.env.len(), last.exposed), (2, vec![80]));
        assert_eq!(last.steps, [(6, "pip install flask".into()), (6, "flask --version".into())]);
        assert_eq!(last.cmd, Some(RunCommand::from_plain("gunicorn app:app")));
    }

    #[test]
    fn selects_target_by_name() {
        let dev = parse_stage(TEXT, Some("dev"));
        assert_eq!(dev.env.last(), Some(&("C".into(), "three words".into())));
        assert!(dev.steps.contains(&(11, "apk add git".into())));
        assert_eq!(dev.cmd, None);
    }
}
