//! Runs `synod exec` on the instance's node, through a server.

use std::convert::Infallible;
use std::io::{self, IsTerminal, Read, Write};
use std::{env, thread};

use anyhow::{Context, Result};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use synod_cli_session::{CliSession, resolve};
use synod_correlate::printable;
use synod_operation::{Failure, FailureKind};
use synod_sys::terminal::{self, RawInput};
use synod_term::Exit;
use synod_view::{EXEC_PROTOCOL, ExecFrame, ExecStart, ExecTarget, INPUT_WINDOW};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Semaphore, mpsc};

/// The signal with this ordinal closes the connection, in case the node cannot be reached.
const SIGNALS_MAX: usize = 3;
/// A shell's code for a process that `SIGPIPE` ended.
const BROKEN_PIPE_CODE: u8 = 141;

pub(super) struct RemoteInstance {
    pub(super) node: String,
    pub(super) target: ExecTarget,
}

/// Picks the service's newest instance, preferring ready ones on nodes that are not lost. Returns
/// `None` if this machine's own files are to be used.
pub(super) async fn locate(
    session: &CliSession,
    arg: &str,
    only_node: Option<&str>,
) -> Result<Option<RemoteInstance>> {
    let client = session.data_dir.client();
    let may_be_local = !client.is_remote() && only_node.is_none();
    if !session.data_dir.has_cluster_view() && only_node.is_some() {
        let message = "--node works only on a cluster's server, or with --context";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    if !session.data_dir.has_cluster_view() || may_be_local && !client.is_up().await {
        return Ok(None);
    }
    let resolve::QualifiedService { app, service } =
        resolve::existing_service(&client.list_apps().await?, arg)?;
    let status = client.app(&app).show().await?;
    let reports = status.services.into_iter().filter(|it| it.name == service);
    let started = reports.flat_map(|it| it.instances).filter_map(|report| {
        let (status, instance) = (report.status?, report.instance);
        let is_present = !instance.waits_for_node();
        let node = instance.node.filter(|node| only_node.is_none_or(|only| only == node))?;
        let rank = (is_present, status.ready, status.started_ms?);
        Some((rank, node, instance.id))
    });
    let started: Vec<_> = started.collect();
    let server = client.show_health().await?.info;
    if server.kubernetes.is_some() && started.is_empty() {
        let place = only_node.map(|node| format!(" on node {node}")).unwrap_or_default();
        let message =
            format!("{app}/{service} has no running Pod{place}; `synod ps {app}` shows its state");
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    if may_be_local && started.iter().all(|(_, node, _)| *node == server.node) {
        return Ok(None);
    }
    let newest = started.into_iter().max().map(|(_, node, id)| (node, Some(id)));
    let Some((node, instance)) = newest.or(only_node.map(|node| (node.to_owned(), None))) else {
        let message = format!(
            "{app}/{service} has no started instance; `--node NODE` uses its last start on that node"
        );
        return Err(Failure::new(FailureKind::NotFound, message).into());
    };
    Ok(Some(RemoteInstance { node, target: ExecTarget { app, service, instance } }))
}

pub(super) async fn run(
    session: &CliSession,
    RemoteInstance { node, target }: RemoteInstance,
    program: &str,
    args: &[String],
) -> Result<Exit> {
    let has_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
    let variables = ["COLORTERM", "TERM"].map(|name| Some((name.into(), env::var(name).ok()?)));
    let start = ExecStart {
        target,
        program: program.to_owned(),
        args: args.to_vec(),
        terminal_variables: variables.into_iter().flatten().collect(),
        terminal_size: has_terminal.then(terminal_size),
    };
    let connection = session.data_dir.client().connect_exec(&node, EXEC_PROTOCOL).await?;
    let (mut reader, mut writer) = tokio::io::split(connection);
    let _raw_input = has_terminal.then(RawInput::enable).transpose()?;
    let window = Semaphore::new(INPUT_WINDOW);
    let frames = stream::select(signal_frames()?, input_frames(&window)?);
    let frames = stream::iter([ExecFrame::Start(start)]).chain(frames).boxed();
    tokio::select! {
        biased;
        exit = receive(&mut reader, &window, &node, session) => exit,
        Err(error) = send(frames, &mut writer) => Err(connection_lost(&node, &error).into()),
    }
}

async fn receive(
    reader: &mut (dyn AsyncRead + Send + Unpin),
    window: &Semaphore,
    node: &str,
    session: &CliSession,
) -> Result<Exit> {
    loop {
        let frame = ExecFrame::read(reader).await.map_err(|error| connection_lost(node, &error))?;
        let written = match frame {
            ExecFrame::Stdout(bytes) => {
                io::stdout().write_all(&bytes).and_then(|()| io::stdout().flush())
            }
            ExecFrame::Stderr(bytes) => io::stderr().write_all(&bytes),
            ExecFrame::StdinAck => {
                window.add_permits(1);
                continue;
            }
            ExecFrame::Exit { code, error } => {
                error.inspect(|error| session.terminal.fatal(&printable(error, false)));
                return Ok(Exit::Command(code));
            }
            ExecFrame::NotFound(text) => {
                return Err(Failure::new(FailureKind::NotFound, text).into());
            }
            _ => continue,
        };
        if written.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::BrokenPipe) {
            return Ok(Exit::Command(BROKEN_PIPE_CODE));
        }
        written.context("failed to write the command's output")?;
    }
}

async fn send(
    mut frames: BoxStream<'_, ExecFrame>,
    writer: &mut (dyn AsyncWrite + Send + Unpin),
) -> io::Result<Infallible> {
    let mut signals = 0;
    while let Some(frame) = frames.next().await {
        signals += usize::from(matches!(frame, ExecFrame::Signal(_)));
        if signals == SIGNALS_MAX {
            break;
        }
        frame.write(writer).await?;
    }
    Err(io::ErrorKind::Interrupted.into())
}

fn signal_frames() -> io::Result<BoxStream<'static, ExecFrame>> {
    let resized = SignalKind::window_change();
    let forwarded = [
        SignalKind::hangup(),
        SignalKind::interrupt(),
        SignalKind::quit(),
        SignalKind::terminate(),
    ];
    let mut all = Vec::new();
    for kind in forwarded.into_iter().chain([resized]) {
        let mut signals = signal(kind)?;
        all.push(stream::poll_fn(move |context| signals.poll_recv(context)).map(move |()| {
            if kind != resized {
                return ExecFrame::Signal(kind.as_raw_value());
            }
            let (columns, rows) = terminal_size();
            ExecFrame::Resize(columns, rows)
        }));
    }
    Ok(stream::select_all(all).boxed())
}

/// Reads stdin on a thread of its own, because the runtime would wait for a blocking task at exit.
fn input_frames(window: &Semaphore) -> io::Result<BoxStream<'_, ExecFrame>> {
    let (sender, chunks) = mpsc::channel(1);
    thread::Builder::new().name("stdin".into()).spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let count = match io::stdin().read(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                count => count.unwrap_or(0),
            };
            if sender.blocking_send(buffer[..count].to_vec()).is_err() || count == 0 {
                return;
            }
        }
    })?;
    let frames = stream::unfold(chunks, move |mut chunks| async move {
        window.acquire().await.ok()?.forget();
        Some((ExecFrame::Stdin(chunks.recv().await?), chunks))
    });
    Ok(frames.boxed())
}

fn terminal_size() -> (u16, u16) {
    (terminal::width().unwrap_or(80), terminal::height().unwrap_or(24))
}

fn connection_lost(node: &str, error: &io::Error) -> Failure {
    let message = format!(
        "the connection to node {node} closed ({error}), so the command's result is unknown"
    );
    Failure::new(FailureKind::Unreachable, message)
}
