//! Selects the cluster and the namespace.

use anyhow::Result;
use clap::Args;
use synod_cli_session::contexts;
use synod_kube::{KubeClient, KubeLocation};
use synod_operation::{Failure, FailureKind};
use synod_term::OutputFormat;

#[derive(Clone, Debug, Args)]
pub(crate) struct TargetArgs {
    /// The namespace [default: that of --context, or of the kubeconfig's context]
    #[arg(long, short, global = true, value_name = "NAME", value_parser = parse_namespace)]
    pub(crate) namespace: Option<String>,

    /// The kubeconfig's context [default: that of --context, or the current one]
    #[arg(long, global = true, value_name = "NAME")]
    kube_context: Option<String>,

    /// The output format
    #[arg(long, short, global = true, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: OutputFormat,

    /// Synod's context, if one is selected.
    #[arg(skip)]
    pub(crate) selected: Option<String>,
}

impl TargetArgs {
    /// Takes the defaults from Synod's `context`. An unknown one is an error, because kubectl's
    /// flag of that name would select another cluster.
    pub(crate) fn with_context(&self, context: Option<&str>) -> Result<Self> {
        let mut target = self.clone();
        let Some(name) = context.filter(|name| *name != contexts::LOCAL) else { return Ok(target) };
        let saved = contexts::load(name).ok();
        let Some(location) = saved.and_then(|token| KubeLocation::from_servers(&token.servers))
        else {
            let message = "--context or SYNOD_CONTEXT names no installation on Kubernetes; use \
                --kube-context for a context of the kubeconfig, and --name for a new one of Synod";
            return Err(Failure::new(FailureKind::Usage, message).into());
        };
        target.namespace.get_or_insert(location.namespace);
        target.kube_context = target.kube_context.or(location.context);
        target.selected = Some(name.to_owned());
        Ok(target)
    }

    pub(crate) async fn connect(&self) -> Result<(KubeClient, KubeLocation)> {
        let context = self.kube_context.clone();
        let kube = KubeClient::from_kubeconfig(context.clone(), self.namespace.clone()).await?;
        let location = KubeLocation { namespace: kube.namespace().to_owned(), context }.pinned()?;
        Ok((kube, location))
    }
}

fn parse_namespace(text: &str) -> Result<String, &'static str> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_valid = (1..=63).contains(&text.len()) && text.bytes().all(is_allowed);
    is_valid.then(|| text.to_owned()).ok_or("use up to 63 lowercase letters, digits and hyphens")
}
