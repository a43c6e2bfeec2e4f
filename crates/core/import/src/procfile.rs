//! A Procfile, as Heroku and foreman read it: `web` gets the requests, `release` runs first.

use crate::command::RunCommand;
use crate::draft::{DraftPort, ManifestDraft};
use crate::project::Project;
use crate::stack::LanguageStack;
use crate::{Error, path};

pub(crate) fn read(
    project: &dyn Project,
    file: &str,
    text: &str,
    draft: &mut ManifestDraft,
) -> Result<(), Error> {
    let dir = path::parent(file);
    let stacks = LanguageStack::detect_all(project, dir)?;
    let processes = processes(file, text)?;
    let has_release = processes.iter().any(|(name, _)| *name == "release");
    for (name, line) in processes {
        let mut service = draft.new_service(name, dir);
        let run = RunCommand::from_shell_line(line);
        if name == "web" || (run.uses_instance_port() && name != "release") {
            service.ports.push(DraftPort::AUTO);
        }
        if line.split_whitespace().any(|word| ["rq", "rqworker", "sidekiq"].contains(&word)) {
            let remedy = "add a service with `image = \"redis\"`, or give it the address of one";
            service.add_issue(format!("it needs Redis, which {file} does not start"), remedy);
        }
        service.run = Some(run);
        LanguageStack::add_dependencies(&stacks, project, &mut service);
        service.add_dotenv(project);
        match name {
            "release" => {
                service.is_task = true;
                service.comment("Runs to completion before the other services start.");
            }
            _ if has_release => service.needs.push("release".to_owned()),
            _ => {}
        }
        if name == "web" {
            service.comment("It must listen on the port in $PORT.");
            draft.route_target = Some(service.name.clone());
        }
        draft.services.push(service);
    }
    Ok(())
}

fn processes<'a>(file: &str, text: &'a str) -> Result<Vec<(&'a str, &'a str)>, Error> {
    let is_name = |name: &str| {
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    };
    let lines = text.lines().map(str::trim).enumerate();
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let process = |(index, line): (usize, &'a str)| {
        let parts = line.split_once(':').map(|(name, command)| (name.trim(), command.trim()));
        parts.filter(|(name, command)| is_name(name) && !command.is_empty()).ok_or_else(|| {
            let message = "expected a line such as `web: node server.js`".to_owned();
            Error::Malformed { file: file.to_owned(), line: index + 1, message }
        })
    };
    lines.map(process).collect()
}
