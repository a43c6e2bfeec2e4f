//! `synod kube install`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, value_parser};
use serde_json::{Value, json};
use synod_cli_session::CliSession;
use synod_images::ImageStore;
use synod_k8s::MeshProvider;
use synod_kube_install::{InstallSettings, Installer, render};
use synod_oci::{ImageReference, Platform};
use synod_operation::{Failure, FailureKind};
use synod_pull::PushRequest;
use synod_term::OutputFormat;

use crate::login::{LoginArgs, log_in};
use crate::target::TargetArgs;

#[derive(Debug, Args)]
pub(crate) struct InstallArgs {
    /// Synod's image: a reference, or an OCI archive to push to --registry
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,

    /// The prefix of the repositories for built images, such as registry.example.com/team
    #[arg(long, value_name = "PREFIX")]
    registry: Option<String>,

    /// The Secret with which Pods pull images; empty for none
    #[arg(long, value_name = "NAME")]
    pull_secret: Option<String>,

    /// The number of servers; three survive the loss of one [default: 1]
    #[arg(long, value_name = "N", value_parser = PossibleValuesParser::new(["1", "3"]).try_map(|count| count.parse::<u16>()))]
    servers: Option<u16>,

    /// The number of gateways [default: 2]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    gateways: Option<u16>,

    /// The type of the gateways' Service [default: the first]
    #[arg(long, value_name = "TYPE", value_parser = ["LoadBalancer", "NodePort", "ClusterIP"])]
    service_type: Option<String>,

    /// What enforces the rules of apps with `mesh` [default: none]
    #[arg(long, value_name = "MESH", value_parser = MeshProvider::CHOICES)]
    mesh: Option<String>,

    /// The CPU request of each server and gateway, in thousandths of a core [default: 100]
    #[arg(long, value_name = "N")]
    cpu_millis: Option<u32>,

    /// The size of each server's volume [default: 10Gi]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    storage: Option<String>,

    /// The size of the apps' new volumes [default: 10Gi]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    volume_size: Option<String>,

    /// The storage class of new volumes; empty for the cluster's default
    #[arg(long, value_name = "NAME")]
    storage_class: Option<String>,

    /// The user and group of Synod's Pods [default: 65532]
    #[arg(long, value_name = "ID", value_parser = value_parser!(u32).range(1..))]
    uid: Option<u32>,

    /// Set a daemon's variable for ACME, alerts, OTLP, logging or trusted proxies; repeatable
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,

    /// Print the objects, without reading or changing the cluster
    #[arg(long)]
    print: bool,

    /// Make the first server wait for a backup instead of starting empty
    #[arg(long, conflicts_with = "print")]
    restore: bool,

    /// The longest wait for the servers, and again for the gateways
    #[arg(long, default_value = "5m", value_parser = humantime::parse_duration, value_name = "DURATION")]
    timeout: Duration,

    #[command(flatten)]
    login: LoginArgs,
}

impl InstallArgs {
    fn merge_into(&self, mut settings: InstallSettings) -> Result<InstallSettings> {
        settings.image = self.image.clone().unwrap_or(settings.image);
        settings.servers = self.servers.unwrap_or(settings.servers);
        settings.gateways = self.gateways.unwrap_or(settings.gateways);
        settings.storage = self.storage.clone().unwrap_or(settings.storage);
        settings.cpu_millis = self.cpu_millis.unwrap_or(settings.cpu_millis);
        settings.uid = self.uid.unwrap_or(settings.uid);
        let apps = &mut settings.installation;
        apps.mesh = self.mesh.as_ref().map_or(apps.mesh, |name| name.parse().ok());
        for (saved, given) in [
            (&mut apps.registry, &self.registry),
            (&mut apps.pull_secret, &self.pull_secret),
            (&mut apps.service_type, &self.service_type),
            (&mut apps.storage_class, &self.storage_class),
            (&mut apps.volume_size, &self.volume_size),
        ] {
            *saved = given.clone().or(saved.take()).filter(|value| !value.is_empty());
        }
        if apps.registry.as_ref().is_some_and(|prefix| !is_reference(&format!("{prefix}/synod"))) {
            return Err(usage("--registry takes a prefix such as registry.example.com/team"));
        }
        self.set.iter().try_for_each(|assignment| settings.set(assignment))?;
        if self.archive().is_none() && !is_reference(&settings.image) {
            return Err(usage(
                "--image must name Synod's image or its archive; `cargo xtask package` builds one \
                 from the source",
            ));
        }
        Ok(settings)
    }

    fn archive(&self) -> Option<&Path> {
        let path = Path::new(self.image.as_ref()?);
        (path.is_file() || path.extension().is_some_and(|it| it == "tar")).then_some(path)
    }
}

pub(crate) async fn run(
    session: &CliSession,
    target: &TargetArgs,
    args: &InstallArgs,
) -> Result<()> {
    if args.print {
        return print(session, target, args);
    }
    let terminal = &session.terminal;
    let (kube, location) = target.connect().await?;
    let context = args.login.context(target, &location)?;
    let installer = Installer {
        kube: &kube,
        reporter: terminal,
        timeout: args.timeout,
        is_restore: args.restore,
    };
    let mut settings = args.merge_into(installer.saved_settings().await?.unwrap_or_default())?;
    if let Some(archive) = args.archive() {
        settings.image = push(session, archive, settings.installation.registry.as_deref()).await?;
    }
    terminal.info(&format!("installing {} in {location}", settings.image));
    Box::pin(installer.install(&settings)).await?;
    log_in(session, &kube, &location, context, target.output).await
}

fn print(session: &CliSession, target: &TargetArgs, args: &InstallArgs) -> Result<()> {
    let settings = args.merge_into(InstallSettings::default())?;
    if args.archive().is_some() {
        return Err(usage(
            "--print pushes nothing; push the archive, and pass its reference as --image",
        ));
    }
    if let Some(name) = settings.secrets.keys().next() {
        return Err(usage(&format!(
            "--print shows no secrets; put {name} into a Secret named synod-settings"
        )));
    }
    let mut objects: Vec<Value> = render(&settings).into_iter().map(|(_, object)| object).collect();
    if let Some(namespace) = &target.namespace {
        for object in &mut objects {
            object["metadata"]["namespace"] = namespace.as_str().into();
        }
    }
    let text = if target.output == OutputFormat::Json {
        format!("{:#}", json!({"apiVersion": "v1", "kind": "List", "items": objects}))
    } else {
        objects.iter().map(synod_yaml::to_yaml).collect::<Vec<_>>().join("---\n")
    };
    session.terminal.print(text.trim_end())?;
    Ok(())
}

/// Returns the image's reference in the registry.
async fn push(session: &CliSession, archive: &Path, registry: Option<&str>) -> Result<String> {
    let registry =
        registry.ok_or_else(|| usage("add --registry, to which the archive is pushed"))?;
    session.data_dir.create()?;
    let store = ImageStore::new(session.data_dir.images()).writer()?;
    let images = store.load(archive, None, &Platform::host());
    let images = images.with_context(|| format!("cannot load {}", archive.display()))?;
    let [image] = &images[..] else { return Err(usage("the archive must hold exactly one image")) };
    let request = PushRequest {
        source: archive.into(),
        digest: image.digest.clone(),
        repository: format!("{registry}/synod"),
    };
    synod_pull::push(&store, &request, &session.terminal).await?;
    Ok(format!("{}@{}", request.repository, request.digest))
}

fn is_reference(text: &str) -> bool {
    text.parse::<ImageReference>().is_ok()
}

fn parse_size(text: &str) -> Result<String, &'static str> {
    let number = text.strip_suffix('i').unwrap_or(text).strip_suffix(['M', 'G', 'T']);
    let is_valid = number.is_some_and(|number| number.parse::<std::num::NonZeroU32>().is_ok());
    is_valid.then(|| text.to_owned()).ok_or("use a size such as 500Mi or 20Gi")
}

fn usage(message: &str) -> anyhow::Error {
    Failure::new(FailureKind::Usage, message).into()
}
