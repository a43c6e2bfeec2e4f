//! `synod snapshot save`: downloads a backup to a file or to stdout.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Context, Result};
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use synod_api::WITHOUT_QUORUM_HEADER;
use synod_cli_session::CliSession;
use synod_client::AdminClient;
use synod_http_client::ClientBody;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_secrets::RootKeyScanner;
use synod_term::Exit;

use super::{blobs, data_only, keys};

/// The parts of a backup besides the snapshot.
#[derive(Clone, Copy, Default)]
pub(super) struct BackupExtras<'a> {
    /// The data directory whose root keys are added.
    pub(super) key_dir: Option<&'a Path>,
    /// The server whose blobs are added.
    pub(super) server: Option<&'a CliSession>,
}

#[derive(Debug)]
struct SavedBackup {
    bytes: u64,
    /// The end of the member's log, if the backup was taken without a quorum.
    log_end: Option<String>,
    /// The id of the root key that the backup's secrets need.
    root_key: Option<String>,
}

pub(super) async fn run(
    session: &CliSession,
    client: &AdminClient,
    path: &Path,
    extras: BackupExtras<'_>,
) -> Result<Exit> {
    let (SavedBackup { bytes, log_end, root_key }, destination) = if path == Path::new("-") {
        (to_stdout(session, client, extras).await?, "to standard output".to_owned())
    } else {
        (to_file(client, path, extras).await?, format!("to {}", path.display()))
    };
    session.terminal.info(&format!("saved {bytes} bytes {destination}"));
    let volumes = session.data_dir.path().join("volumes");
    if data_only::is_pod(session.data_dir.path()) {
        session.terminal.info("it holds no services' volumes; back those up separately");
    } else if extras.server.is_some() {
        session.terminal.info("it holds no services' data; back that up with `synod data export`");
    } else if volumes.read_dir().is_ok_and(|mut apps| apps.next().is_some()) {
        let volumes = volumes.display();
        let note = format!("it holds no images and no volumes; back up {volumes} separately");
        session.terminal.info(&note);
    }
    match (root_key, extras.key_dir) {
        (Some(id), None) => session.terminal.error(&format!(
            "warning: this backup lacks root key {id}, which its secrets need; keep a copy from \
             `synod secret key export FILE`, or save with --with-key"
        )),
        (Some(_), Some(_)) => session.terminal.info("it includes the root key, so keep it secret"),
        (None, _) => {}
    }
    if let Some(log_end) = log_end {
        session.terminal.error(&format!(
            "WARNING: no quorum responded, so this backup holds only one member's state: its \
             whole log, up to ({log_end}).\n\
             Writes that the cluster acknowledged without this member are missing, and the last \
             entries may never have been acknowledged."
        ));
    }
    Ok(Exit::Success)
}

async fn to_stdout(
    session: &CliSession,
    client: &AdminClient,
    extras: BackupExtras<'_>,
) -> Result<SavedBackup> {
    if session.terminal.stdout_is_terminal() {
        let message =
            "cannot write a backup to a terminal; redirect standard output, or name a file";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    let response = request_snapshot(client).await?;
    let mut out = BufWriter::new(std::io::stdout());
    // Other commands treat a closed pipe as success. Here it would hide a truncated backup.
    let write_error = |error| {
        let message = format!("the backup is incomplete: cannot write to standard output: {error}");
        anyhow::Error::from(Failure::new(FailureKind::Failed, message))
    };
    let saved =
        copy_body(response, extras, |bytes| out.write_all(bytes).map_err(write_error)).await?;
    out.flush().map_err(write_error)?;
    Ok(saved)
}

async fn to_file(
    client: &AdminClient,
    path: &Path,
    extras: BackupExtras<'_>,
) -> Result<SavedBackup> {
    let directory = match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    };
    if !directory.is_dir() {
        let message = format!("directory {} not found; create it first", directory.display());
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    if std::fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
        let message =
            format!("{} is not a regular file; name one, or - for standard output", path.display());
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    let name = path.file_name().with_context(|| format!("{} has no file name", path.display()))?;
    let response = request_snapshot(client).await?;
    // Use a hidden name with the pid, so that no other backup in the directory is overwritten.
    let temp_file = format!(".{}.{}", name.to_string_lossy(), std::process::id());
    let temp_file = path.with_file_name(temp_file);
    // In a container, an earlier command that was killed may have had the same pid.
    let _ = std::fs::remove_file(&temp_file);
    let renamed = write_file(response, &temp_file, extras).await.and_then(|saved| {
        std::fs::rename(&temp_file, path)
            .with_context(|| format!("cannot write {}", path.display()))?;
        Ok(saved)
    });
    let saved = renamed.inspect_err(|_| {
        // Best effort: the partial file may not exist.
        let _ = std::fs::remove_file(&temp_file);
    })?;
    synod_sys::file::sync_directory(directory).context("failed to sync the backup's directory")?;
    Ok(saved)
}

/// Requests the snapshot. A member that has had no quorum since it started cannot authenticate
/// users and serves only its owner, so that error gets a hint.
async fn request_snapshot(client: &AdminClient) -> Result<Response<Incoming>> {
    let error = match client.download_snapshot().await {
        Err(error) if kind_of(&error) == FailureKind::Unreachable => error,
        response => return response,
    };
    if !client.show_status().await.is_ok_and(|status| status.leader.is_none()) {
        return Err(error);
    }
    let message = format!(
        "the member has no quorum, and refused the backup at this endpoint ({error}); on its \
         machine, `synod --data-dir DIR snapshot save FILE` without --endpoint saves its local \
         state"
    );
    Err(Failure::new(FailureKind::Unreachable, message).into())
}

/// Writes the response to a file that only its owner can read, since the store may hold secrets.
async fn write_file(
    response: Response<Incoming>,
    path: &Path,
    extras: BackupExtras<'_>,
) -> Result<SavedBackup> {
    let write_error = || format!("cannot write {}", path.display());
    let mut options = File::options();
    options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(path).with_context(write_error)?;
    let saved =
        copy_body(response, extras, |bytes| file.write_all(bytes).with_context(write_error))
            .await?;
    file.sync_all().with_context(write_error)?;
    Ok(saved)
}

/// Streams the body to `write`. HTTP framing detects a truncated response.
async fn copy_body(
    response: Response<Incoming>,
    extras: BackupExtras<'_>,
    mut write: impl FnMut(&[u8]) -> Result<()>,
) -> Result<SavedBackup> {
    let log_end = response.headers().get(WITHOUT_QUORUM_HEADER);
    let log_end = log_end.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    let (mut body, mut bytes) = (response.into_body(), 0);
    let mut scanner = RootKeyScanner::default();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| {
            let message = format!(
                "the member stopped after {bytes} bytes ({error}), so there is no new backup; \
                 see its log"
            );
            Failure::new(FailureKind::Unreachable, message)
        })?;
        if let Ok(data) = frame.into_data() {
            write(&data)?;
            scanner.push(&data);
            bytes += data.len() as u64;
        }
    }
    if let Some(session) = extras.server {
        // The snapshot comes first, so every blob that it names has been uploaded by now.
        if let Err(error) = fetch_missing_blobs(session, log_end.is_none()).await {
            session.terminal.error(&format!(
                "warning: this backup may lack recent images and artifacts: {error:#}"
            ));
        }
        bytes += blobs::write_trailer(&session.data_dir, &mut write)?;
    }
    let root_key = scanner.finish();
    // Read the keys last, so that they include one from a rotation during the download.
    if let Some((id, key_dir)) = root_key.as_ref().zip(extras.key_dir) {
        let trailer = keys::trailer(key_dir, id)?;
        write(&trailer)?;
        bytes += trailer.len() as u64;
    }
    Ok(SavedBackup { bytes, log_end, root_key })
}

/// Makes the server copy the blobs that only other servers have.
async fn fetch_missing_blobs(session: &CliSession, has_quorum: bool) -> Result<()> {
    anyhow::ensure!(has_quorum, "the other servers are away");
    let request = Request::post("/v1/blobs/repair").body(ClientBody::Full(Bytes::new()))?;
    AdminClient::check_status(session.data_dir.client().request(request).await?).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::time::{advance, pause, resume};

    use super::*;

    #[tokio::test]
    async fn waits_for_slow_snapshot() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let member = tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            assert!(socket.read(&mut [0; 1024]).await.unwrap() > 0);
            pause();
            advance(Duration::from_secs(3600)).await;
            resume();
            socket.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndata").await.unwrap();
        });
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("backup");
        let client = AdminClient::from_url(&url, None).unwrap();
        assert_eq!(to_file(&client, &file, BackupExtras::default()).await.unwrap().bytes, 4);
        assert_eq!(std::fs::read(file).unwrap(), b"data");
        member.await.unwrap();
        let error =
            to_file(&client, &directory.path().join("missing/backup"), BackupExtras::default())
                .await
                .unwrap_err();
        assert!(error.to_string().contains("missing not found; create it first"), "{error}");
    }

    #[tokio::test]
    async fn truncated_download_keeps_old_file() {
        for rest in
            ["Content-Length: 5\r\n\r\ndata", "Transfer-Encoding: chunked\r\n\r\n4\r\ndata\r\n"]
        {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}", listener.local_addr().unwrap());
            let member = tokio::spawn(async move {
                let (mut socket, _) = listener.accept().await.unwrap();
                assert!(socket.read(&mut [0; 1024]).await.unwrap() > 0);
                socket.write_all(format!("HTTP/1.1 200 OK\r\n{rest}").as_bytes()).await.unwrap();
            });
            let directory = tempfile::tempdir().unwrap();
            let file = directory.path().join("backup");
            std::fs::write(&file, "older").unwrap();
            let error = to_file(
                &AdminClient::from_url(&url, None).unwrap(),
                &file,
                BackupExtras::default(),
            )
            .await
            .unwrap_err();
            assert!(error.to_string().contains("stopped after"), "{error}");
            assert_eq!(std::fs::read(file).unwrap(), b"older");
            assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
            member.await.unwrap();
        }
    }
}
