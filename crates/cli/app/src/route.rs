//! `synod route`.

use anyhow::Result;
use clap::{Args, Subcommand};
use synod_api::{ExplainRequest, RouteExplanation};
use synod_cli_session::{CliSession, run_app_command};
use synod_correlate::printable;
use synod_term::{Exit, OutputFormat};

/// Inspect the gateway's routes.
#[derive(Debug, Args)]
pub struct RouteArgs {
    #[command(subcommand)]
    command: RouteCommand,
}

#[derive(Debug, Subcommand)]
enum RouteCommand {
    /// Show the route and the policies that apply to a request
    ///
    /// Nothing is sent, and credentials are not checked. Rejections are counted since the daemon
    /// started. Exits with 3 if no route would serve the request.
    Explain(ExplainArgs),
}

#[derive(Debug, Args)]
struct ExplainArgs {
    /// The request's method, such as GET
    method: String,

    /// The request's URL; its scheme and port select the listener
    url: String,

    /// Add a request header; can be repeated
    #[arg(long, short = 'H', value_name = "NAME: VALUE")]
    header: Vec<String>,

    /// The output format
    #[arg(long, value_enum, default_value_t)]
    output: OutputFormat,
}

pub fn run(session: &CliSession, args: &RouteArgs) -> Result<Exit> {
    let RouteCommand::Explain(args) = &args.command;
    run_app_command(session, explain(session, args))
}

async fn explain(session: &CliSession, args: &ExplainArgs) -> Result<Exit> {
    let (method, url, headers) = (args.method.clone(), args.url.clone(), args.header.clone());
    let client = session.data_dir.client();
    let explanation = client.explain_route(&ExplainRequest { method, url, headers }).await?;
    session.terminal.print(&match args.output {
        OutputFormat::Json => serde_json::to_string_pretty(&explanation)?,
        OutputFormat::Table => format_explanation(&explanation),
    })?;
    Ok(if explanation.refused { Exit::NotFound } else { Exit::Success })
}

fn format_explanation(explanation: &RouteExplanation) -> String {
    let RouteExplanation { route, policies, action, rewrite, targets, notes, .. } = explanation;
    let listener = match &explanation.listener {
        Some(url) if explanation.public => format!("{url} (public)"),
        Some(url) => format!("{url} (loopback)"),
        None => "none serves HTTPS; SYNOD_GATEWAY_LISTEN opens one".to_owned(),
    };
    let mut rows = vec![("listener", listener)];
    rows.extend(route.clone().map(|route| ("route", route)));
    rows.extend(policies.iter().map(|policy| ("policy", policy.to_string())));
    rows.extend(rewrite.clone().map(|rewrite| ("rewrite", rewrite)));
    rows.push(("action", action.clone()));
    for to in targets {
        let percent = (to.share * 1e4).round() / 100.0;
        let summary = format!("{}, port {}: {percent}%, {} ready", to.service, to.port, to.ready);
        rows.push(("target", summary));
        rows.extend(to.unready.iter().map(|reason| ("", reason.clone())));
    }
    rows.extend(notes.iter().map(|note| ("note", note.clone())));
    let lines = rows.iter().map(|(label, text)| format!("{label:10}{}", printable(text, false)));
    lines.collect::<Vec<_>>().join("\n")
}
