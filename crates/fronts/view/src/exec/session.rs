//! Runs a client's command on the instance's node.

use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use synod_agent::{instance_command, last_instance_command};
use synod_sys::process::signal_group;
use synod_sys::signal::Signal;
use synod_sys::{pty, spawn};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::unix::pipe::{Receiver, Sender};
use tokio::process::Child;
use tokio::sync::{Mutex, mpsc};

use super::{ExecFrame, ExecStart, INPUT_WINDOW};

type Connection = TokioIo<Upgraded>;
type FrameWriter = Mutex<WriteHalf<Connection>>;

/// Kills the command's process group if the session ends first.
struct ProcessGroup(Child);

struct CommandStreams {
    stdin: Sender,
    stdout: Receiver,
    /// `None` with a terminal.
    stderr: Option<Receiver>,
    terminal: Option<OwnedFd>,
}

pub(super) async fn serve(mut connection: Connection, data_dir: PathBuf) -> io::Result<()> {
    let ExecFrame::Start(request) = ExecFrame::read(&mut connection).await? else {
        return Err(ErrorKind::InvalidData.into());
    };
    let started = tokio::task::spawn_blocking(move || start(&data_dir, &request)).await?;
    let (mut reader, writer) = tokio::io::split(connection);
    let writer = Mutex::new(writer);
    let (mut group, CommandStreams { stdin, stdout, stderr, terminal }) = match started {
        Ok(started) => started,
        Err(frame) => {
            send(&writer, *frame).await?;
            // Closing with unread input would reset the connection, and could discard the frame.
            return tokio::io::copy(&mut reader, &mut tokio::io::sink()).await.map(drop);
        }
    };
    let (input, queued_input) = mpsc::channel(INPUT_WINDOW);
    let (signals, mut queued_signals) = mpsc::channel(INPUT_WINDOW);
    let run = async {
        let output = async {
            tokio::try_join!(
                copy_output(Some(stdout), ExecFrame::Stdout, &writer),
                copy_output(stderr, ExecFrame::Stderr, &writer),
            )
            .map(drop)
        };
        let code = group.wait(output, &mut queued_signals).await?;
        send(&writer, ExecFrame::Exit { code, error: None }).await
    };
    // The client closes the connection once it has the exit code, which ends `receive`.
    let receive = receive(&mut reader, input, signals, terminal);
    match tokio::try_join!(run, copy_input(queued_input, stdin, &writer), receive) {
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => Err(error),
        _ => Ok(()),
    }
}

/// Blocks while the service's user is looked up. The error is the frame for the client.
fn start(
    data_dir: &Path,
    request: &ExecStart,
) -> Result<(ProcessGroup, CommandStreams), Box<ExecFrame>> {
    let ExecStart { target, program, args, terminal_variables, terminal_size } = request;
    let command = target.load(
        data_dir,
        |dir, app, instance| instance_command(dir, app, instance, program),
        |dir, app, service| last_instance_command(dir, app, service, program),
    );
    let mut command = command.map_err(ExecFrame::NotFound)?;
    // For a container, the command is a helper on the host, so it must get no other variables.
    let variables = ["COLORTERM", "TERM"].map(|name| terminal_variables.get_key_value(name));
    command.args(args).envs(variables.into_iter().flatten());
    let started = attach_streams(&mut command, *terminal_size).and_then(|streams| {
        Ok((ProcessGroup(tokio::process::Command::from(command).spawn()?), streams))
    });
    started.map_err(|error| {
        let (code, message) = super::describe_spawn_error(program, &error);
        Box::new(ExecFrame::Exit { code, error: Some(message) })
    })
}

fn attach_streams(command: &mut Command, size: Option<(u16, u16)>) -> io::Result<CommandStreams> {
    if let Some((columns, rows)) = size {
        let master = pty::attach(command)?;
        pty::resize(&master, columns, rows)?;
        return Ok(CommandStreams {
            stdin: Sender::from_owned_fd_unchecked(master.try_clone()?)?,
            stdout: Receiver::from_owned_fd_unchecked(master.try_clone()?)?,
            stderr: None,
            terminal: Some(master),
        });
    }
    let (stdin, stdout, stderr) = (spawn::pipe()?, spawn::pipe()?, spawn::pipe()?);
    spawn::detach(command).stdin(stdin.0).stdout(stdout.1).stderr(stderr.1);
    Ok(CommandStreams {
        stdin: Sender::from_owned_fd(stdin.1)?,
        stdout: Receiver::from_owned_fd(stdout.0)?,
        stderr: Some(Receiver::from_owned_fd(stderr.0)?),
        terminal: None,
    })
}

/// Dispatches the client's frames without waiting for the command, so that a disconnect is noticed.
async fn receive(
    reader: &mut ReadHalf<Connection>,
    input: mpsc::Sender<Vec<u8>>,
    signals: mpsc::Sender<i32>,
    terminal: Option<OwnedFd>,
) -> io::Result<Infallible> {
    loop {
        match (ExecFrame::read(reader).await?, &terminal) {
            // The window keeps the queue from filling. It is closed if the command's stdin is.
            (ExecFrame::Stdin(bytes), _) => _ = input.try_send(bytes),
            (ExecFrame::Signal(number), _) => _ = signals.try_send(number),
            (ExecFrame::Resize(columns, rows), Some(master)) => pty::resize(master, columns, rows)?,
            _ => {}
        }
    }
}

async fn copy_input(
    mut queue: mpsc::Receiver<Vec<u8>>,
    mut stdin: Sender,
    writer: &FrameWriter,
) -> io::Result<()> {
    while let Some(bytes) = queue.recv().await.filter(|bytes| !bytes.is_empty())
        && stdin.write_all(&bytes).await.is_ok()
    {
        send(writer, ExecFrame::StdinAck).await?;
    }
    Ok(())
}

async fn copy_output(
    pipe: Option<Receiver>,
    to_frame: fn(Vec<u8>) -> ExecFrame,
    writer: &FrameWriter,
) -> io::Result<()> {
    let Some(mut pipe) = pipe else { return Ok(()) };
    let mut buffer = vec![0; 64 << 10];
    // A terminal reports its end as an error.
    while let Ok(count @ 1..) = pipe.read(&mut buffer).await {
        send(writer, to_frame(buffer[..count].to_vec())).await?;
    }
    Ok(())
}

async fn send(writer: &FrameWriter, frame: ExecFrame) -> io::Result<()> {
    frame.write(&mut *writer.lock().await).await
}

impl ProcessGroup {
    /// Waits for `output` and then for the exit code, and delivers `signals` meanwhile. The leader is
    /// reaped last, so that the group's id stays valid.
    async fn wait(
        &mut self,
        output: impl Future<Output = io::Result<()>>,
        signals: &mut mpsc::Receiver<i32>,
    ) -> io::Result<u8> {
        let (mut output, mut is_drained) = (std::pin::pin!(output), false);
        let status = loop {
            tokio::select! {
                result = &mut output, if !is_drained => is_drained = result.map(|()| true)?,
                status = self.0.wait(), if is_drained => break status?,
                Some(number) = signals.recv() => if let Some(signal) = Signal::new(number) {
                    self.signal(signal);
                },
            }
        };
        let code = status.code().or(status.signal().map(|signal| 128 + signal));
        Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
    }

    fn signal(&self, signal: Signal) {
        if let Some(Err(error)) = self.0.id().map(|pid| signal_group(pid, signal)) {
            tracing::warn!(%error, "failed to signal a command");
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}
