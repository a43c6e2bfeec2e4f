//! Builds a Dockerfile with docker, podman or buildah, and exports the image as an archive.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, bail};
use synod_compose::ComposeText;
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
        let (used, own_tag) = (used_images(spec, variable), source.tag());
        let bases =
            built.iter().filter(|(tag, _)| Some(*tag) != own_tag.as_ref() && used.contains(tag));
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

fn read_dockerfile(build: &DockerfileBuild) -> Result<String> {
    match &build.dockerfile {
        Dockerfile::Inline(text) => Ok(text.clone()),
        Dockerfile::Path(path) => {
            let bytes =
                fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        }
    }
}

/// Returns the images that the Dockerfile names in `FROM`, `--from` and `--mount`.
pub(super) fn used_images(
    build: &DockerfileBuild,
    variable: &dyn Fn(&str) -> Result<Option<String>>,
) -> Vec<ImageReference> {
    // A service's `build` command may yet generate the Dockerfile.
    let text = read_dockerfile(build).unwrap_or_default().replace(['"', '\'', '\r'], "");
    let (mut defaults, mut images) = (BTreeMap::<String, String>::new(), Vec::new());
    let lines = Vec::from_iter(text.lines().filter(|line| !line.trim_start().starts_with('#')));
    for line in lines.join("\n").replace("\\\n", "").lines() {
        let argument = |name: &str| match build.args.get(name) {
            Some(value) => expand(value, variable).ok(),
            None => defaults.get(name).cloned(),
        };
        let expanded = ComposeText::interpolate(line, &argument);
        let mut words = expanded.as_ref().map_or(line, ComposeText::as_str).split_whitespace();
        match words.next().unwrap_or_default().to_ascii_uppercase().as_str() {
            "ARG" => {
                for (name, value) in words.filter_map(|word| word.split_once('=')) {
                    defaults.entry(name.to_owned()).or_insert_with(|| value.to_owned());
                }
            }
            "FROM" => images.extend(words.find(|it| !it.starts_with("--")).map(str::parse)),
            _ => {
                let options = words.take_while(|it| it.starts_with("--"));
                let names = options.filter_map(|it| it.split_once("from=")?.1.split(',').next());
                images.extend(names.map(str::parse));
            }
        }
    }
    images.into_iter().flatten().collect()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::builds::images::dockerfile_build;

    #[test]
    fn finds_images_behind_arguments_and_options() {
        for text in [
            "from --platform=$BUILDPLATFORM \\\n  base:2 AS first",
            "ARG TAG=1\nFROM base:${TAG:?}",
            "ARG NAME=\"base\" TAG\nARG IMAGE=$NAME:$TAG\nFROM $IMAGE",
            "COPY --link --from=base:2 a b",
            "RUN --mount=type=bind,from=base:2,target=/a mail --from=me ${A%b}",
        ] {
            let manifest =
                "app = 'a'\nservice.a.build = { inline = 'FROM a', args.TAG = '${env.V}' }";
            let app = synod_manifest::parse(manifest, Path::new("/app.toml"), &Default::default());
            let mut build = dockerfile_build(&app.unwrap().services["a"]).unwrap().clone();
            build.dockerfile = Dockerfile::Inline(text.to_owned());
            let images = used_images(&build, &|_| Ok(Some("2".to_owned())));
            assert_eq!(images, ["base:2".parse().unwrap()], "{text}");
        }
    }
}
