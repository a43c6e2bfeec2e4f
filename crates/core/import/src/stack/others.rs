//! Go, Maven and Bundler. Only their conventional layouts are supported.

use super::{DetectedProgram, ExecutableLocation, LanguageStack, ServingMode};
use crate::command::{INSTANCE_PORT, RunCommand, escape_references, shell_quote};
use crate::path;
use crate::project::Project;

pub(super) fn go(project: &dyn Project, dir: &str) -> Option<LanguageStack> {
    let stack = base_stack(project, dir, "go.mod", "go")?;
    let is_main = |dir: &String| {
        let files = project.entries(dir).into_iter().filter(|entry| entry.name.ends_with(".go"));
        let mut texts = files.filter_map(|file| project.text_in(dir, &file.name));
        texts.any(|text| text.contains("\nfunc main()"))
    };
    let program = |package: String| {
        let name = (package != dir).then(|| path::name(&package).to_owned());
        let binary = format!(".bin/{}", name.as_deref().unwrap_or("main"));
        let from = path::relative(dir, &package);
        DetectedProgram {
            build: Some(format!("go build -o {} {}", shell_quote(&binary), shell_quote(&from))),
            run: RunCommand::Words(vec![escape_references(&binary)]),
            serving_mode: ServingMode::NotDetected,
            reason: format!("The Go program in {package}/."),
            source_dir: package,
            name,
        }
    };
    let packages = [dir.to_owned()].into_iter().chain(project.glob_dirs(dir, "cmd/*"));
    let programs = packages.filter(is_main).map(program).collect();
    Some(LanguageStack { generated_dir: Some(".bin"), programs, ..stack })
}

pub(super) fn maven(project: &dyn Project, dir: &str) -> Option<LanguageStack> {
    let stack = base_stack(project, dir, "pom.xml", "mvn")?;
    let is_spring = project.text_in(dir, "pom.xml")?.contains("spring-boot-starter-web");
    let port = if is_spring { " --server.port=$PORT" } else { "" };
    let program = DetectedProgram {
        name: None,
        source_dir: dir.to_owned(),
        build: Some("mvn --quiet -DskipTests package".to_owned()),
        run: RunCommand::Shell(format!("exec java -jar target/*.jar{port}")),
        serving_mode: if is_spring { ServingMode::InstancePort } else { ServingMode::NotDetected },
        reason: "The jar that Maven builds. Name it if there are several.".to_owned(),
    };
    Some(LanguageStack { generated_dir: Some("target"), programs: vec![program], ..stack })
}

pub(super) fn ruby(project: &dyn Project, dir: &str) -> Option<LanguageStack> {
    let stack = base_stack(project, dir, "Gemfile", "bundle")?;
    let servers = [("bin/rails", "bin/rails server"), ("config.ru", "bundle exec rackup")];
    let found = servers.into_iter().find(|(file, _)| project.has_in(dir, file));
    let program = |(file, server)| DetectedProgram {
        name: None,
        source_dir: dir.to_owned(),
        build: None,
        run: RunCommand::from_plain(&format!("{server} -p {INSTANCE_PORT}")),
        serving_mode: ServingMode::InstancePort,
        reason: format!("The server of {file}."),
    };
    let (install, programs) =
        ("bundle install".to_owned(), found.map(program).into_iter().collect());
    Some(LanguageStack {
        install: Some(install),
        executables: ExecutableLocation::Bundle,
        programs,
        ..stack
    })
}

/// Creates a stack for a compiled language, without programs, if `file` exists.
fn base_stack(
    project: &dyn Project,
    dir: &str,
    file: &'static str,
    tool: &'static str,
) -> Option<LanguageStack> {
    project.has_in(dir, file).then(|| LanguageStack {
        file,
        tool,
        install: None,
        generated_dir: None,
        executables: ExecutableLocation::Compiled,
        programs: Vec::new(),
    })
}
