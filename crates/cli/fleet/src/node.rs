//! `synod node`.

mod drain;
mod view;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::to_string_pretty;
use synod_cli_session::wait::WaitArgs;
use synod_cli_session::{CliSession, run_app_command};
use synod_client::AdminClient;
use synod_fleet::NodeChange;
use synod_nodes::Scheduling;
use synod_term::{Exit, OutputFormat, Terminal};

/// List, label, drain and remove the machines of a cluster.
#[derive(Debug, Args)]
pub struct NodeArgs {
    #[command(subcommand)]
    command: NodeCommand,

    /// The output format
    #[arg(long, short, global = true, value_enum, default_value_t, value_name = "FORMAT")]
    output: OutputFormat,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    /// List the nodes
    #[command(alias = "list")]
    Ls,
    /// Show a node with its instances and data
    Show(NodeName),
    /// Set or remove labels; `zone` names a failure domain, and `gateway=true` serves public routes
    Label {
        #[command(flatten)]
        node: NodeName,
        /// KEY=VALUE sets a label, and KEY- removes it
        #[arg(required = true, value_parser = parse_label)]
        labels: Vec<(String, Option<String>)>,
    },
    /// Place no more instances on a node
    Cordon(NodeName),
    /// End a cordon or a drain; instances do not move back
    Uncordon(NodeName),
    /// Move a node's instances to other nodes, and wait for their replacements
    Drain {
        #[command(flatten)]
        node: NodeName,
        /// Drain the node although it has data; the data and its instances stay there
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Remove a node, and lock it out
    #[command(alias = "rm")]
    Remove {
        #[command(flatten)]
        node: NodeName,
        /// Remove the node although it has data or running instances
        #[arg(long)]
        force: bool,
    },
}

impl NodeCommand {
    /// Returns the command that replaces this one on Kubernetes.
    fn kubectl_verb(&self) -> Option<&'static str> {
        match self {
            Self::Ls | Self::Show(_) | Self::Remove { .. } => None,
            Self::Label { .. } => Some("label node"),
            Self::Cordon(_) => Some("cordon"),
            Self::Uncordon(_) => Some("uncordon"),
            Self::Drain { .. } => Some("drain"),
        }
    }
}

#[derive(Debug, Args)]
struct NodeName {
    /// The node's name
    name: String,
}

fn parse_label(text: &str) -> Result<(String, Option<String>), &'static str> {
    match (text.split_once('='), text.strip_suffix('-')) {
        (Some((key, value)), _) => Ok((key.to_owned(), Some(value.to_owned()))),
        (None, Some(key)) => Ok((key.to_owned(), None)),
        (None, None) => Err("write KEY=VALUE to set a label, or KEY- to remove it"),
    }
}

pub fn run(session: &CliSession, args: &NodeArgs) -> Result<Exit> {
    run_app_command(session, async {
        let client = crate::connect(session).await?;
        if let Some(verb) = args.command.kubectl_verb() {
            session.refuse_on_kubernetes(&format!("use `kubectl {verb} NODE`")).await?;
        }
        execute(&client, &session.terminal, args).await?;
        Ok(Exit::Success)
    })
}

async fn execute(client: &AdminClient, terminal: &Terminal, args: &NodeArgs) -> Result<()> {
    let is_json = args.output == OutputFormat::Json;
    let schedule = |node: &NodeName, scheduling, force| {
        let change = NodeChange { scheduling: Some(scheduling), force, ..NodeChange::default() };
        client.change_node(&node.name, &change)
    };
    let node = match &args.command {
        NodeCommand::Ls => {
            let list = client.list_nodes().await?;
            let text =
                if is_json { to_string_pretty(&list)? } else { view::table(&list.nodes, terminal) };
            return Ok(terminal.print(&text)?);
        }
        NodeCommand::Show(node) => client.show_node(&node.name).await?,
        NodeCommand::Label { node, labels } => {
            let labels = labels.iter().cloned().collect();
            client.change_node(&node.name, &NodeChange { labels, ..NodeChange::default() }).await?
        }
        NodeCommand::Cordon(node) => schedule(node, Scheduling::Cordoned, false).await?,
        NodeCommand::Uncordon(node) => schedule(node, Scheduling::Active, false).await?,
        NodeCommand::Drain { node, force, wait } => {
            let before = client.show_node(&node.name).await?;
            let node = schedule(node, Scheduling::Draining, *force).await?;
            match wait.timeout() {
                Some(timeout) => drain::wait(client, terminal, &before, timeout).await?,
                None => node,
            }
        }
        NodeCommand::Remove { node, force } => client.remove_node(&node.name, *force).await?,
    };
    let name = &node.record.name;
    match args.command {
        _ if is_json => terminal.print(&to_string_pretty(&node)?)?,
        NodeCommand::Show(_) => terminal.print(&view::details(&node))?,
        NodeCommand::Label { .. } => {
            terminal.info(&format!("labels of node {name}: {}", view::labels(&node)));
        }
        NodeCommand::Remove { .. } => terminal.info(&view::removal(&node)),
        _ => terminal.info(&view::scheduling(&node)),
    }
    Ok(())
}
