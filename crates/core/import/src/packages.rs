//! Imports a project without a service list. Each program in its package files becomes a service.

use crate::draft::{DraftService, ManifestDraft};
use crate::listen_port::ListenPort;
use crate::project::Project;
use crate::stack::{DetectedProgram, LanguageStack, ServingMode};
use crate::{Error, path};

/// Reads the root directory. If that has no program, reads up to two levels below, as in a
/// repository with `frontend/` and `services/api/`.
pub(crate) fn read_all(project: &dyn Project, draft: &mut ManifestDraft) -> Result<(), Error> {
    let mut files = read(project, ".", draft)?;
    if files.is_empty() {
        for dir in project.directories(".") {
            let found = read(project, &dir, draft)?;
            for subdir in project.directories(&dir).iter().filter(|_| found.is_empty()) {
                files.extend(read(project, subdir, draft)?);
            }
            files.extend(found);
        }
    }
    draft.source = files.join(", ");
    Ok(())
}

/// Adds the programs of one directory, and returns the files that had any.
pub(crate) fn read(
    project: &dyn Project,
    dir: &str,
    draft: &mut ManifestDraft,
) -> Result<Vec<String>, Error> {
    let mut files = Vec::new();
    for stack in LanguageStack::detect_all(project, dir)? {
        for program in &stack.programs {
            let listen_port = match program.serving_mode {
                ServingMode::InstancePort => ListenPort::Variable,
                _ => ListenPort::detect(&project.sources(&program.source_dir)),
            };
            let has_port = program.serving_mode != ServingMode::NotDetected
                || listen_port != ListenPort::Unknown;
            let mut service = draft.new_service(service_name(program, has_port), dir);
            stack.configure(program, project, &mut service);
            if has_port {
                listen_port.assign(&mut service, &draft.services);
            }
            service.add_dotenv(project);
            describe_ports(program, &mut service);
            draft.services.push(service);
        }
        if !stack.programs.is_empty() {
            files.push(path::join(dir, stack.file));
        }
    }
    Ok(files)
}

fn service_name(program: &DetectedProgram, has_port: bool) -> &str {
    match (&program.name, &*program.source_dir) {
        (Some(name), _) => name,
        (None, ".") if has_port => "web",
        (None, ".") => "main",
        (None, dir) => path::name(dir),
    }
}

fn describe_ports(program: &DetectedProgram, service: &mut DraftService) {
    match service.ports.first_mut() {
        Some(port) if program.serving_mode == ServingMode::Grpc => port.protocol = "grpc",
        Some(_) => {}
        None => service.comment(
            "It seems to have no port. If it serves HTTP on $PORT, add ports.http = \"auto\"; if \
             it runs to completion, add kind = \"task\".",
        ),
    }
}
