//! Checks an instance's program and ports before it starts, to give clearer errors than the OS
//! would.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use synod_spec::{Port, Service, Template, TemplateSegment};
use thiserror::Error;

/// An error that prevents an instance from starting.
#[derive(Debug, Error)]
pub(crate) enum InstanceStartError {
    #[error(
        "user {0} cannot enter Synod's directory, which holds its artifact; set isolate = \
         \"sandbox\", or remove `user`"
    )]
    ArtifactAccessDenied(String),
    #[error("user {name} cannot enter {closed}, which is needed to reach {to}; move it to a \
         directory that {name} can enter, or run `chmod o+x {closed}`", closed = .closed.display(), to = .to.display())]
    DirectoryAccessDenied { name: String, closed: PathBuf, to: PathBuf },
    #[error("user {name} cannot write to the `data` directory {dir}, which belongs to another user; \
         run `chown -R {name} {dir}`", dir = .dir.display())]
    DataNotWritable { name: String, dir: PathBuf },
    #[error("failed to create or lock the `data` directory {dir} ({source}); set `data` to a \
         directory on a local disk that this user can read or create", dir = .dir.display())]
    DataUnavailable { dir: PathBuf, source: io::Error },
    #[error("its directory {dir} is missing; create it or correct `dir`", dir = .0.display())]
    DirectoryMissing(PathBuf),
    #[error("failed to create or lock {dir}, which it mounts ({source}); correct its permissions, \
         or `volumes`", dir = .dir.display())]
    MountUnavailable { dir: PathBuf, source: io::Error },
    #[error("{path}, which it mounts, is missing, and so is the app's manifest; if the project has \
         moved, run `synod up` in its new directory", path = .0.display())]
    ProjectMoved(PathBuf),
    #[error("failed to write its app's network table: {0}")]
    NetworkTable(io::Error),
    #[error("all container addresses are in use; stop some containers")]
    NoAddress,
    #[error("its image or artifact has no valid digest; run `synod up`")]
    NoDigest,
    #[error(transparent)]
    Image(#[from] synod_images::ImageError),
    #[error(transparent)]
    Shim(io::Error),
    #[error("it has no command to run")]
    NoCommand,
    #[error("no free port was found: {0}")]
    NoPort(io::Error),
    #[error("failed to generate a marker for its processes: {0}")]
    ProcessMark(io::Error),
    #[error("failed to read the environment that `synod up` saved ({0}); run `synod up` again")]
    EnvironmentUnreadable(io::Error),
    #[error("{program} is not executable; make it executable with `chmod +x`",
        program = .0.display())]
    NotExecutable(PathBuf),
    #[error("waiting for port {name} ({number}), which is in use by {holder}")]
    PortHeld { name: String, number: u16, holder: String },
    #[error(
        "port {name} ({number}) is already in use{by}; stop the process that listens on it, \
         choose another number, or let Synod choose with \"auto\""
    )]
    PortInUse { name: String, number: u16, by: String },
    #[error(
        "port {name} ({number}) is used by Synod's own gateway; choose another number, let Synod \
         choose with \"auto\", or move the gateway with `SYNOD_GATEWAY_PORT=NUMBER synod daemon \
         restart`"
    )]
    PortUsedByGateway { name: String, number: u16 },
    #[error("failed to bind port {name} ({number}): {source}")]
    BindFailed { name: String, number: u16, source: io::Error },
    #[error(
        "{0} in `run` does not name an executable program; fix that variable and run `synod up` \
         again"
    )]
    InvalidProgramVariable(String),
    // These two omit the directory, because reasons are stored and the caller's PATH must not be.
    #[error("program {0} in PATH is not executable; make its file executable with `chmod +x`")]
    NotExecutableInPath(String),
    #[error(
        "program {0} was not found in PATH; install it or give its path (`synod env` shows that PATH)"
    )]
    ProgramNotInPath(String),
    #[error("program {program} is missing; build it or correct `run` (directory {dir})",
        program = .program.display(), dir = .dir.display())]
    ProgramMissing { program: PathBuf, dir: PathBuf },
    #[error(
        "it cannot run as {0}, because the daemon is not running as root; run `sudo synod up`, \
         or remove `user`"
    )]
    RootRequired(String),
    #[error(
        "there is no user {0} on this machine; install the package that provides it, create it \
         with `useradd --system {0}`, or correct `user`"
    )]
    UserUnknown(String),
    #[error("failed to look up user {name}: {source}")]
    UserLookupFailed { name: String, source: io::Error },
    #[error(transparent)]
    Values(io::Error),
}

impl InstanceStartError {
    /// Names the artifact's source instead of its stored copy, which must not be edited.
    pub(crate) fn in_artifact_source(self, service: &Service) -> Self {
        let Some(artifact) = &service.artifact else { return self };
        let source =
            |file: PathBuf| artifact.path.join(file.strip_prefix(&service.dir).unwrap_or(&file));
        match self {
            Self::DirectoryAccessDenied { name, to, .. } if to == service.dir => {
                Self::ArtifactAccessDenied(name)
            }
            Self::NotExecutable(file) => Self::NotExecutable(source(file)),
            Self::ProgramMissing { program, .. } => {
                Self::ProgramMissing { program: source(program), dir: artifact.path.clone() }
            }
            other => other,
        }
    }

    /// Hides the program's name if it comes from a variable of the caller. Reasons are written to
    /// the store, and such values must not be.
    pub(crate) fn redact(self, run: &[Template]) -> Self {
        let is_env_reference =
            |segment: &TemplateSegment| matches!(segment, TemplateSegment::Env { .. });
        let from_env = run.first().filter(|word| word.segments.iter().any(is_env_reference));
        match (self, from_env) {
            (error @ Self::DirectoryMissing(_), _) | (error, None) => error,
            (_, Some(word)) => Self::InvalidProgramVariable(word.to_string()),
        }
    }
}

/// Resolves `program` relative to `dir` if it contains a slash, and otherwise searches `path`.
pub(crate) fn find_program(
    program: &str,
    dir: &Path,
    path: Option<&str>,
) -> Result<PathBuf, InstanceStartError> {
    if !dir.is_dir() {
        return Err(InstanceStartError::DirectoryMissing(dir.to_owned()));
    }
    if program.is_empty() {
        return Err(InstanceStartError::NoCommand);
    }
    if program.contains('/') {
        let file = dir.join(program);
        return match is_executable(&file) {
            Some(true) => Ok(file),
            Some(false) => Err(InstanceStartError::NotExecutable(file)),
            None => Err(InstanceStartError::ProgramMissing { program: file, dir: dir.to_owned() }),
        };
    }
    let path = path.unwrap_or("/usr/local/bin:/usr/bin:/bin");
    let mut found_non_executable = false;
    for directory in path.split(':').filter(|directory| !directory.is_empty()) {
        let file = dir.join(directory).join(program);
        match is_executable(&file) {
            Some(true) => return Ok(file),
            Some(false) => found_non_executable = true,
            None => {}
        }
    }
    let to_error = if found_non_executable {
        InstanceStartError::NotExecutableInPath
    } else {
        InstanceStartError::ProgramNotInPath
    };
    Err(to_error(program.to_owned()))
}

/// Assigns each port its fixed number, which must be free, or else a free number that is not
/// reserved.
pub(crate) fn choose_ports(
    ports: &[Port],
    is_reserved: impl Fn(u16) -> bool,
) -> Result<BTreeMap<String, u16>, InstanceStartError> {
    let mut chosen = BTreeMap::new();
    for port in ports {
        let number = match port.number {
            Some(number) => {
                check_port(&port.name, number)?;
                number
            }
            None => loop {
                let number = synod_sys::port::free().map_err(InstanceStartError::NoPort)?;
                if !is_reserved(number) && !chosen.values().any(|&other| other == number) {
                    break number;
                }
            },
        };
        chosen.insert(port.name.clone(), number);
    }
    Ok(chosen)
}

fn check_port(name: &str, number: u16) -> Result<(), InstanceStartError> {
    let name = name.to_owned();
    match synod_sys::port::check(number) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            let by = synod_sys::port::listener_pid(number);
            let by = by.map_or_else(String::new, |pid| format!(" by process {pid}"));
            Err(InstanceStartError::PortInUse { name, number, by })
        }
        Err(source) => Err(InstanceStartError::BindFailed { name, number, source }),
    }
}

/// Returns `None` if the file does not exist.
fn is_executable(file: &Path) -> Option<bool> {
    let metadata = fs::metadata(file).ok().filter(fs::Metadata::is_file)?;
    Some(metadata.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use synod_spec::Protocol;

    use super::*;

    #[test]
    fn finds_program_in_path_or_directory() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("tool");
        fs::write(&program, "#!/bin/sh\n").unwrap();
        let path = dir.path().to_str().unwrap();
        let find = |program: &str, path| find_program(program, dir.path(), Some(path));

        let refused = find("tool", path).unwrap_err().to_string();
        assert!(refused.contains("chmod") && !refused.contains(path), "{refused}");
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        assert_eq!(find("tool", path).unwrap(), program);
        assert_eq!(find("./tool", "").unwrap(), dir.path().join("./tool"));

        let missing = find("no-such-tool", path).unwrap_err().to_string();
        assert!(missing.contains("no-such-tool") && !missing.contains(path), "{missing}");
        let missing = find("bin/none", path).unwrap_err().to_string();
        assert!(missing.contains("bin/none") && missing.contains(path), "{missing}");
        let nowhere = find_program("tool", Path::new("/no/such"), Some(path)).unwrap_err();
        assert!(nowhere.to_string().contains("/no/such"));
    }

    #[test]
    fn redacts_program_from_environment() {
        let find = || find_program("s3cret", Path::new("/"), Some("/no/such")).unwrap_err();
        let tool = TemplateSegment::Env { name: "TOOL".into(), default: None };
        let from_env = [Template { segments: vec![tool] }];
        let message = find().redact(&from_env).to_string();
        assert!(message.contains("${env.TOOL}") && !message.contains("s3cret"), "{message}");
        let literal = [Template { segments: vec![TemplateSegment::Literal("s3cret".into())] }];
        assert!(find().redact(&literal).to_string().contains("s3cret"));
    }

    #[test]
    fn chooses_fixed_or_free_ports() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let number = listener.local_addr().unwrap().port();
        let port = |name: &str, number| Port {
            name: name.into(),
            number,
            protocol: Protocol::Http,
            publish: Vec::new(),
        };
        let error = choose_ports(&[port("http", Some(number))], |_| false).unwrap_err();
        let text = error.to_string();
        assert!(text.contains(&number.to_string()) && text.contains("auto"), "{text}");

        let both = [port("http", None), port("admin", None)];
        let chosen = choose_ports(&both, |_| false).unwrap();
        assert_ne!(chosen["http"], chosen["admin"]);
    }
}
