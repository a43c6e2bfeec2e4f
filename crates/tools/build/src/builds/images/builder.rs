//! Builds a Dockerfile with docker, podman or buildah, and exports the image as an archive.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, bail};
use synod_oci::{Digest, ImageReference};
use synod_operation::{Interrupts, Reporter};
use synod_spec::{App, Dockerfile, DockerfileBuild, Template, TemplateSegment};
use tokio::process::Command;

use super::local_source::LocalSource;
use super::{BuiltImages, interruptible};
use crate::builds::run::{run_command, stop_orphan};

/// The longest wait for a builder to show that it works.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct ImageBuild<'a> {
    source: &'a LocalSource,
    spec: &'a DockerfileBuild,
    /// The options that all builders share.
    options: Vec<String>,
    /// The app's own images that the Dockerfile uses.
    bases: Vec<Option<Digest>>,
}

/// Deletes a build's directory, which holds the archive, when dropped.
pub(super) struct ExportDirectory(PathBuf);

impl Drop for ExportDirectory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

pub(super) fn archive_path(source: &LocalSource) -> PathBuf {
    source.path("export").join("image.tar")
}

impl<'a> ImageBuild<'a> {
    pub(super) fn new(
        source: &'a LocalSource,
        spec: &'a DockerfileBuild,
        built: &BuiltImages,
        variable: &dyn Fn(&str) -> Result<Option<String>>,
    ) -> Result<Self> {
        let mut options = Vec::new();
        for (name, value) in
            [("platform", &source.platform), ("tag", &spec.tag), ("target", &spec.target)]
        {
            options.extend(value.iter().map(|value| format!("--{name}={value}")));
        }
        for (name, value) in &spec.args {
            options.push(format!("--build-arg={name}={}", expand(value, variable)?));
        }
        // A service's `build` command may yet generate the Dockerfile.
        let (text, own_tag) = (read_dockerfile(spec).unwrap_or_default(), source.tag());
        let bases = built
            .iter()
            .filter(|(tag, _)| Some(*tag) != own_tag.as_ref() && uses_image(&text, tag));
        Ok(Self { source, spec, options, bases: bases.map(|(_, digest)| digest.clone()).collect() })
    }

    /// Returns a digest of the inputs that are not files.
    pub(super) fn fingerprint(&self) -> Digest {
        Digest::of(format!("{:?}", (&self.options, &self.bases)).as_bytes())
    }

    /// Builds the image, and writes it to [`archive_path`].
    pub(super) async fn run(
        &self,
        app: &App,
        always_pull: bool,
        reporter: &dyn Reporter,
        interrupts: &mut Interrupts,
    ) -> Result<ExportDirectory> {
        let (name, pid_file) = (&self.source.services[0], self.source.path("process"));
        let context = || format!("cannot build the image of {name}");
        stop_orphan(&pid_file, reporter, interrupts).await;
        let (directory, dockerfile) = self.prepare().with_context(context)?;
        let builder =
            interruptible(interrupts, ImageBuilder::find()).await.with_context(context)?;
        reporter.message(&format!("building {name} with {}", builder.program));
        let tag = format!("localhost/synod-build:{}", self.source.id);
        // No registry has the app's own base images.
        let mut build = builder.build_command(always_pull && self.bases.is_empty());
        build
            .args(&self.options)
            .args(["--tag", &tag, "--file"])
            .arg(dockerfile)
            .arg(&self.spec.context);
        let mut export = builder.export_command(&tag);
        export.current_dir(&directory.0);
        for mut command in [build, export] {
            for variable in app.secret_variables() {
                command.env_remove(variable);
            }
            run_command(name, command, Duration::MAX, &pid_file, reporter, interrupts).await?;
        }
        Ok(directory)
    }

    /// Creates an empty export directory, and returns the Dockerfile's path.
    fn prepare(&self) -> Result<(ExportDirectory, PathBuf)> {
        let text = read_dockerfile(self.spec)?;
        let directory = ExportDirectory(self.source.path("export"));
        let context = || format!("cannot write to {}", directory.0.display());
        // A killed command leaves its directory behind.
        let _ = fs::remove_dir_all(&directory.0);
        fs::create_dir(&directory.0).with_context(context)?;
        if let Dockerfile::Path(path) = &self.spec.dockerfile {
            return Ok((directory, path.clone()));
        }
        let path = directory.0.join("Dockerfile");
        fs::write(&path, text).with_context(context)?;
        Ok((directory, path))
    }
}

pub(super) fn read_dockerfile(build: &DockerfileBuild) -> Result<String> {
    match &build.dockerfile {
        Dockerfile::Inline(text) => Ok(text.clone()),
        Dockerfile::Path(path) => {
            let bytes =
                fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        }
    }
}

/// Returns whether a `FROM` or `--from` of the Dockerfile names `image`.
pub(super) fn uses_image(dockerfile: &str, image: &ImageReference) -> bool {
    let names = dockerfile.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        if words.next()?.eq_ignore_ascii_case("from") {
            words.find(|word| !word.starts_with("--"))
        } else {
            words.find_map(|word| word.strip_prefix("--from="))
        }
    });
    names.flat_map(str::parse::<ImageReference>).any(|name| name == *image)
}

fn expand(text: &Template, variable: &dyn Fn(&str) -> Result<Option<String>>) -> Result<String> {
    let expand_segment = |segment: &TemplateSegment| match segment {
        TemplateSegment::Env { name, default } => {
            let value = variable(name)?.filter(|value| !value.is_empty() || default.is_none());
            value.or_else(|| default.clone()).with_context(|| {
                format!("{name} is not set; set it, or give a default with ${{env.{name}:-...}}")
            })
        }
        TemplateSegment::Literal(text) => Ok(text.clone()),
        other => bail!("{other} is not known during a build"),
    };
    text.segments.iter().map(expand_segment).collect()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum BuilderKind {
    Buildah,
    Docker,
    Podman,
}

struct ImageBuilder {
    program: String,
    kind: BuilderKind,
}

impl ImageBuilder {
    /// Returns `SYNOD_BUILDER`, or else the first builder that works.
    async fn find() -> Result<Self> {
        if let Some(program) = env::var("SYNOD_BUILDER").ok().filter(|name| !name.is_empty()) {
            return Self::probe(&program)
                .await
                .with_context(|| format!("SYNOD_BUILDER is {program}"));
        }
        let mut reasons = String::new();
        for program in ["docker", "podman", "buildah"] {
            match Self::probe(program).await {
                Ok(builder) => return Ok(builder),
                Err(error) => reasons.push_str(&format!("\n  {program}: {error}")),
            }
        }
        bail!("found no working builder; install buildah or podman, or start Docker{reasons}")
    }

    /// `docker version` fails without a daemon. Its output also reveals podman under Docker's name.
    async fn probe(program: &str) -> Result<Self> {
        let output =
            Command::new(program).arg("version").stdin(Stdio::null()).kill_on_drop(true).output();
        let output = match tokio::time::timeout(PROBE_TIMEOUT, output).await {
            Ok(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => {
                bail!("not installed")
            }
            Ok(output) => output?,
            Err(_) => bail!("no response within {PROBE_TIMEOUT:?}"),
        };
        if !output.status.success() {
            bail!("{}", String::from_utf8_lossy(&output.stderr).lines().last().unwrap_or("failed"));
        }
        let version = String::from_utf8_lossy(&output.stdout);
        let kind = if Path::new(program).ends_with("buildah") {
            BuilderKind::Buildah
        } else if Path::new(program).ends_with("podman")
            || version.lines().next().is_some_and(|line| line.contains("Podman"))
        {
            BuilderKind::Podman
        } else {
            BuilderKind::Docker
        };
        // The export runs in another directory.
        let program =
            if program.contains('/') { std::path::absolute(program)? } else { program.into() };
        Ok(Self { program: program.display().to_string(), kind })
    }

    fn build_command(&self, always_pull: bool) -> Command {
        let mut command = Command::new(&self.program);
        command.arg("build");
        if self.kind == BuilderKind::Docker {
            command.args(always_pull.then_some("--pull"));
        } else {
            // The OCI format drops `HEALTHCHECK`. Without cached layers, every build has a new digest.
            command
                .args(["--format=docker", "--layers"])
                .args(always_pull.then_some("--pull-always"));
        }
        command
    }

    /// Returns a command that writes `image.tar` to its working directory.
    fn export_command(&self, tag: &str) -> Command {
        let mut command = Command::new(&self.program);
        match self.kind {
            BuilderKind::Buildah => {
                command.args(["push", "--quiet", tag, "docker-archive:image.tar"])
            }
            BuilderKind::Docker => command.args(["save", "--output=image.tar", tag]),
            BuilderKind::Podman => command.args(["save", "--quiet", "--output=image.tar", tag]),
        };
        command
    }
}
