//! The command of a service that is built from the project's own sources.

use synod_compose::{ComposeNode, WordSplitting};

use super::mounts::Mounts;
use super::origin::ContainerOrigin;
use super::{ComposeFile, steps, variables};
use crate::command::{RunCommand, regex};
use crate::dockerfile::{DockerStage, image_name};
use crate::draft::DraftService;
use crate::stack::{LanguageStack, ServingMode};
use crate::{Error, path};

/// Init processes that only wrap a container's real command.
const INIT_PROGRAMS: [&str; 3] = ["dumb-init", "tini", "tini-static"];
/// Reverse proxy images.
const PROXY_IMAGES: [&str; 6] = ["caddy", "envoy", "haproxy", "httpd", "nginx", "traefik"];
/// Base images, which provide a language or an OS but no application.
const BASE_IMAGES: [&str; 14] = [
    "alpine", "bash", "bun", "busybox", "debian", "deno", "golang", "maven", "node", "php",
    "python", "ruby", "rust", "ubuntu",
];
/// Sets the service's directory, build and command. Returns how it serves requests, if known.
pub(super) fn configure(
    compose: &ComposeFile,
    node: &ComposeNode,
    origin: &ContainerOrigin,
    mounts: &mut Mounts,
    service: &mut DraftService,
) -> Result<ServingMode, Error> {
    let project = compose.project;
    let mut stacks = match &origin.dir {
        Some(dir) if project.entries(dir).is_empty() => {
            let problem = format!("its sources are not in {dir} ({})", node.location());
            service.disable(problem, "put them there, and run `synod init --force`");
            return Ok(ServingMode::NotDetected);
        }
        Some(dir) => LanguageStack::detect_all(project, dir)?,
        None => Vec::new(),
    };
    stacks.retain(|stack| is_used_by(stack, &origin.stage, node));
    service.dir = origin.dir.clone().unwrap_or_else(|| ".".to_owned());
    let is_project_code =
        origin.dockerfile.is_some() || BASE_IMAGES.contains(&image_name(&origin.stage.base));
    // Ignore the command of a proxy image: it starts the web server, not the project's code.
    let is_proxy = PROXY_IMAGES.contains(&image_name(&origin.stage.base));
    let is_unbuilt = origin.stage.copies_build && stacks.is_empty();
    let container_command =
        command(node, &origin.stage).filter(|_| is_project_code && !is_proxy && !is_unbuilt);
    let detected_program = stacks.iter().find_map(|stack| {
        let is_named = |name: &Option<String>| name.as_deref() == Some(&service.name);
        let named = stack.programs.iter().find(|program| is_named(&program.name));
        Some((stack, named.or(stack.programs.first())?))
    });
    let mut serving_mode = ServingMode::NotDetected;
    match (container_command, detected_program) {
        (Some(run), _)
            if run.program().is_some_and(|word| word.starts_with('-'))
                && !stacks.iter().any(LanguageStack::is_compiled) =>
        {
            service.run = Some(run);
            service.disable(
                "its command has only the arguments for its image's entry point",
                "begin `run` with the program",
            );
        }
        (Some(run), detected_program)
            if !detected_program.is_some_and(|(stack, _)| stack.is_compiled()) =>
        {
            service.run = Some(run);
            mounts.replace_paths(service);
            LanguageStack::add_dependencies(&stacks, project, service);
            disable_if_program_missing(compose, service);
            if detected_program
                .is_some_and(|(_, program)| program.serving_mode != ServingMode::NotDetected)
            {
                serving_mode = ServingMode::Http;
            }
        }
        (container_command, Some((stack, program))) => {
            mounts.replace_paths(service);
            stack.configure(program, project, service);
            serving_mode = program.serving_mode;
            report_arguments(container_command.as_ref(), service);
        }
        (_, None) => disable_unsupported(node, origin, service),
    }
    if service.run.is_some() {
        steps::import(origin, service);
        match_language_version(compose, &origin.stage.base, service);
        origin.report_working_dir(node, service);
    }
    Ok(serving_mode)
}

/// Returns whether a container uses `stack`. A build context may also hold other services' packages.
fn is_used_by(stack: &LanguageStack, stage: &DockerStage, node: &ComposeNode) -> bool {
    let image_commands = stage.entrypoint.iter().chain(&stage.cmd).map(|run| run.texts().join(" "));
    let mut texts = vec![stage.base.clone(), node.get_texts("command").join(" ")];
    texts.extend(stage.steps.iter().map(|(_, step)| step.clone()).chain(image_commands));
    let mentions = |pattern| regex(pattern).is_match(&texts.join(" "));
    match (stack.file, image_name(&stage.base)) {
        ("package.json", image) => image.is_empty() || mentions(r"(?i)node|np[mx]|yarn|\bbun\b"),
        ("pyproject.toml" | "requirements.txt", "node") => mentions(r"\b(pip|poetry|python|uv)"),
        _ => true,
    }
}

/// Returns the compose file's `entrypoint` and `command`, or else the Dockerfile's.
fn command(node: &ComposeNode, stage: &DockerStage) -> Option<RunCommand> {
    let from_compose = |key| node.get(key).map(words);
    let (entrypoint, command) = (from_compose("entrypoint"), from_compose("command"));
    let from_image = |command: &Option<RunCommand>| match command {
        Some(RunCommand::Shell(script)) => vec!["sh".to_owned(), "-c".to_owned(), script.clone()],
        Some(RunCommand::Words(words)) => words.clone(),
        None => Vec::new(),
    };
    let arguments = match (command, &entrypoint) {
        (Some(command), _) => command,
        (None, Some(_)) => Vec::new(),
        (None, None) => from_image(&stage.cmd),
    };
    let mut words =
        [entrypoint.unwrap_or_else(|| from_image(&stage.entrypoint)), arguments].concat();
    if words.first().is_some_and(|word| INIT_PROGRAMS.contains(&path::name(word))) {
        words = words.into_iter().skip(1).skip_while(|word| word.starts_with('-')).collect();
    }
    RunCommand::from_words(words)
}

/// Returns a command's words. Compose splits a string as a shell would, but runs no shell.
pub(super) fn words(node: &ComposeNode) -> Vec<String> {
    let words = node.words(WordSplitting::KeepVariables).map(|command| command.words);
    let words = words.unwrap_or_else(|| Vec::from_iter(node.interpolated().cloned()));
    // `[""]` disables an image's entrypoint.
    let words = words.iter().map(variables::template);
    words.skip_while(String::is_empty).collect()
}

fn disable_unsupported(node: &ComposeNode, origin: &ContainerOrigin, service: &mut DraftService) {
    let (image, location) = (&origin.stage.base, node.location());
    let (problem, remedy) = match &origin.dir {
        _ if PROXY_IMAGES.contains(&image_name(&origin.stage.base)) => (
            format!("it runs the image {image} ({location}), which needs a container"),
            "the gateway replaces a reverse proxy: write its rules as [route.NAME]. To serve \
             files, install the server and set `run`",
        ),
        Some(dir) if origin.dockerfile.is_some() => (
            format!("no command was found for the sources in {dir} ({location})"),
            "set `run`, and `build` if it needs one",
        ),
        _ if image.is_empty() => {
            (format!("it has no image and no build ({location})"), "set `run`")
        }
        _ => (
            format!("it runs the image {image} ({location}), which needs a container"),
            "install the program and set `run`, or run it elsewhere and give its address to the \
             other services",
        ),
    };
    service.disable(problem, remedy);
}

/// Uses the image's Python version if it is installed, as `python3.X`, and reports it if not. For
/// other images, only adds a comment.
fn match_language_version(compose: &ComposeFile, image: &str, service: &mut DraftService) {
    let python =
        regex(r"python:?(3\.\d+)").captures(image).map(|found| format!("python{}", &found[1]));
    let venv = service.build.as_mut().filter(|build| build.contains("python3 -m venv"));
    match python.zip(venv) {
        Some((python, build)) if compose.project.program(&python).is_some() => {
            *build = build.replace("python3 -m venv", &format!("{python} -m venv"));
        }
        Some((python, _)) => service.add_issue(
            format!("its image has {python}, which was not found, so `build` uses python3"),
            "if its packages fail with that, install the image's version and name it in `build`",
        ),
        None if image.is_empty() => {}
        None => {
            service.comment(format!("It runs with this machine's programs, not those of {image}."));
        }
    }
}

/// Disables a service whose program exists only in the image.
fn disable_if_program_missing(compose: &ComposeFile, service: &mut DraftService) {
    let Some(RunCommand::Words(words)) = service.run.clone() else { return };
    let is_missing = |word: &&String| {
        let is_created_by_build =
            ["./.venv/", ".venv/", "node_modules/"].iter().any(|dir| word.starts_with(dir));
        let is_file = word.contains('/') && !word.contains([' ', '$', ':', '=']);
        is_file && !is_created_by_build && !compose.project.has(&path::join(&service.dir, word))
    };
    if let Some(word) = words.iter().take(1).find(is_missing) {
        let problem = format!("it runs {word}, which does not exist outside its image");
        service.disable(problem, "correct `run`, or create the file in `build`");
    }
}

/// Reports the arguments of the container's command. That command is not used, because a compiled
/// program has a different path outside the image.
fn report_arguments(container_command: Option<&RunCommand>, service: &mut DraftService) {
    let has_arguments = |container_command: &&RunCommand| {
        container_command.program().is_none() || container_command.texts().len() > 1
    };
    if let Some(container_command) = container_command.filter(has_arguments) {
        let problem = format!("its container runs `{}`", container_command.texts().join(" "));
        service.add_issue(problem, "add the arguments that it needs to `run`");
    }
}
