//! `synod exec` and `synod env` through the Pod API.

use std::collections::BTreeMap;
use std::future::pending;
use std::io::{self, ErrorKind};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::Response;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use synod_k8s::names;
use synod_kube::{PodCommand, PodInput, PodOutput};
use synod_peers::Caller;
use synod_rest::{Json, JsonBody, Problem, ProblemKind};
use tokio::io::AsyncRead;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::time::timeout;

use super::{PodView, instances_by_pod, with_timeout};
use crate::exec::{EXEC_TASK, switch_protocols};
use crate::{ExecFrame, ExecStart, ExecTarget, INPUT_WINDOW, describe_spawn_error};

const ENVIRONMENT_BYTES_MAX: usize = 4 << 20;
/// A busy node takes seconds to start a command.
const ENVIRONMENT_TIMEOUT: Duration = Duration::from_secs(25);

impl PodView {
    async fn exec(
        &self,
        target: &ExecTarget,
        words: &[&str],
        has_terminal: bool,
    ) -> Result<PodCommand, String> {
        let ExecTarget { app, service, instance } = target;
        let pods = instances_by_pod(self.jobs.status(app).await.map_err(|it| it.to_string())?);
        let found = pods.iter().find(|(_, report)| {
            Some(&report.instance.id) == instance.as_ref()
                && report.status.as_ref().is_some_and(|status| status.exit.is_none())
        });
        let (pod, _) = found.ok_or_else(|| {
            format!("{app}/{service} has no running Pod; `synod ps {app}` shows its state")
        })?;
        let command =
            with_timeout(self.kube.exec(pod, names::CONTAINER, words, has_terminal)).await;
        command.map_err(|error| format!("cannot run a command in Pod {pod}: {error}"))
    }
}

/// Reads the variables in the container, because the Pod's spec lacks those of the image.
pub(super) async fn variables(
    State(view): State<PodView>,
    JsonBody(target): JsonBody<ExecTarget>,
) -> Result<Json<BTreeMap<String, String>>, Problem> {
    let not_found = |message| Problem::new(ProblemKind::ServiceNotFound, message);
    let command = view.exec(&target, &["cat", "/proc/self/environ"], false).await;
    let (mut command, mut bytes) = (command.map_err(not_found)?, Vec::new());
    loop {
        match timeout(ENVIRONMENT_TIMEOUT, command.output.next()).await.ok().flatten() {
            Some(PodOutput::Stdout(more)) if bytes.len() < ENVIRONMENT_BYTES_MAX => {
                bytes.extend(more);
            }
            Some(PodOutput::Exit(Ok(0))) => break,
            None => {
                return Err(Problem::new(ProblemKind::NodeUnreachable, "the Pod did not respond"));
            }
            Some(_) => {
                return Err(not_found(format!(
                    "`cat /proc/self/environ` failed in {}/{}; if its image has no `cat`, use \
                     `kubectl describe pod`",
                    target.app, target.service
                )));
            }
        }
    }
    let text = String::from_utf8_lossy(&bytes);
    let pairs = text.split('\0').filter_map(|pair| pair.split_once('='));
    Ok(Json(pairs.map(|(name, value)| (name.into(), value.into())).collect()))
}

pub(super) async fn start(State(view): State<PodView>, request: Request) -> Response {
    if let Some(Caller::User { name: user, .. }) = request.extensions().get() {
        tracing::info!(user, "starting a command");
    }
    let upgrade = hyper::upgrade::on(request);
    view.tasks.clone().spawn(EXEC_TASK, async move {
        if let Err(error) = serve(&view, upgrade).await {
            tracing::debug!(%error, "exec session ended");
        }
    });
    switch_protocols()
}

/// Runs until the client closes the connection, which it does after the last frame.
async fn serve(view: &PodView, upgrade: OnUpgrade) -> io::Result<()> {
    let connection = TokioIo::new(upgrade.await.map_err(io::Error::other)?);
    let (mut reader, mut writer) = tokio::io::split(connection);
    let ExecFrame::Start(start) = ExecFrame::read(&mut reader).await? else {
        return Err(ErrorKind::InvalidData.into());
    };
    let (to_client, mut responses) = mpsc::channel::<ExecFrame>(1);
    let (to_pod, input) = mpsc::channel(2 * INPUT_WINDOW);
    let respond = async {
        while let Some(frame) = responses.recv().await {
            frame.write(&mut writer).await?;
        }
        Ok(())
    };
    let receive = receive(&mut reader, to_pod, &to_client);
    tokio::try_join!(receive, run(view, &start, input, &to_client), respond).map(drop)
}

/// Dispatches the client's frames without waiting for the command, so that a disconnect is noticed.
async fn receive(
    reader: &mut (dyn AsyncRead + Send + Unpin),
    to_pod: Sender<ExecFrame>,
    to_client: &Sender<ExecFrame>,
) -> io::Result<()> {
    loop {
        match ExecFrame::read(reader).await? {
            ExecFrame::Signal(number) => {
                let code = u8::try_from(number).map_or(1, |number| number.saturating_add(128));
                let error =
                    "Kubernetes cannot deliver signals, so the command may still be running";
                send(to_client, ExecFrame::Exit { code, error: Some(error.into()) }).await?;
            }
            // The rest of the queue is reserved for the window of `Stdin` frames.
            ExecFrame::Resize(..) if to_pod.capacity() <= INPUT_WINDOW => {}
            frame => _ = to_pod.try_send(frame),
        }
    }
}

async fn run(
    view: &PodView,
    start: &ExecStart,
    frames: Receiver<ExecFrame>,
    to_client: &Sender<ExecFrame>,
) -> io::Result<()> {
    let ExecStart { target, program, args, terminal_size, .. } = start;
    let words: Vec<_> = [program].into_iter().chain(args).map(String::as_str).collect();
    let PodCommand { input, output } =
        match view.exec(target, &words, terminal_size.is_some()).await {
            Ok(command) => command,
            Err(message) => return send(to_client, ExecFrame::NotFound(message)).await,
        };
    let input = async {
        // A command may exit without reading its input, so only the output decides the result.
        copy_input(frames, input, *terminal_size, to_client).await;
        pending().await
    };
    tokio::select! {
        result = copy_output(output, program, to_client) => result,
        never = input => never,
    }
}

async fn copy_input(
    mut frames: Receiver<ExecFrame>,
    mut input: PodInput,
    terminal_size: Option<(u16, u16)>,
    to_client: &Sender<ExecFrame>,
) -> Option<()> {
    if let Some((columns, rows)) = terminal_size {
        input.resize(columns, rows).await.ok()?;
    }
    loop {
        match frames.recv().await? {
            ExecFrame::Stdin(bytes) if bytes.is_empty() => input.close().await.ok()?,
            ExecFrame::Stdin(bytes) => {
                input.write(&bytes).await.ok()?;
                to_client.send(ExecFrame::StdinAck).await.ok()?;
            }
            ExecFrame::Resize(columns, rows) if terminal_size.is_some() => {
                input.resize(columns, rows).await.ok()?;
            }
            _ => {}
        }
    }
}

/// An error closes the client's connection, so that it reports the result as unknown.
async fn copy_output(
    mut output: BoxStream<'static, PodOutput>,
    program: &str,
    to_client: &Sender<ExecFrame>,
) -> io::Result<()> {
    let (code, error) = loop {
        match output.next().await.ok_or(ErrorKind::ConnectionAborted)? {
            PodOutput::Stdout(bytes) => send(to_client, ExecFrame::Stdout(bytes)).await?,
            PodOutput::Stderr(bytes) => send(to_client, ExecFrame::Stderr(bytes)).await?,
            PodOutput::Exit(Ok(code)) => break (code, None),
            PodOutput::Exit(Err(message)) => {
                let (code, message) = describe_failure(program, &message);
                break (code, Some(message));
            }
        }
    };
    send(to_client, ExecFrame::Exit { code, error }).await
}

/// The container runtime reports a failed start only as text.
fn describe_failure(program: &str, message: &str) -> (u8, String) {
    let message_has = |text| message.to_lowercase().contains(text);
    if message_has("not found in $path") || message_has("no such file") {
        return describe_spawn_error(program, &ErrorKind::NotFound.into());
    }
    (126, format!("Kubernetes reported no exit code for {program}: {message}"))
}

async fn send(to_client: &Sender<ExecFrame>, frame: ExecFrame) -> io::Result<()> {
    to_client.send(frame).await.map_err(|_| ErrorKind::BrokenPipe.into())
}
