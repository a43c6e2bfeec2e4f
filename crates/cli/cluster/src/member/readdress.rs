//! `synod member readdress`: writes new peer addresses into a stopped member's directory.

use anyhow::Result;
use serde_json::{Value, json};
use synod_cli_session::CliSession;
use synod_member::{InitialCluster, MemberAddress, ReaddressError};
use synod_operation::{Failure, FailureKind};
use synod_term::{Exit, OutputFormat, Table};

pub(super) fn run(session: &CliSession, moves: &[String], output: OutputFormat) -> Result<Exit> {
    let moves = InitialCluster::parse("", &moves.join(","));
    let moves = moves.map_err(|error| Failure::new(FailureKind::Usage, error.to_string()))?;
    let store = session.data_dir.store();
    if !matches!(synod_member::identity(&store), Ok(Some(_)) | Err(_)) {
        let directory = session.data_dir.path().display();
        let message = format!(
            "{directory} holds no data of a Raft member; name its directory with --data-dir"
        );
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    let members = synod_member::readdress(&store, &moves).map_err(readdress_failure)?;
    if output == OutputFormat::Json {
        let member = |MemberAddress { id, name, peer_urls }: &MemberAddress| json!({ "id": id.to_string(), "name": name, "peer_urls": peer_urls });
        let members: Vec<Value> = members.iter().map(member).collect();
        session.terminal.print(&serde_json::to_string_pretty(&json!({ "members": members }))?)?;
        return Ok(Exit::Success);
    }
    let mut table = Table::new(["MEMBER", "NAME", "PEERS"]);
    for MemberAddress { id, name, peer_urls } in &members {
        table.add_row([id.to_string().into(), name.as_str().into(), peer_urls.join(" ").into()]);
    }
    session.terminal.print(&table.render(&session.terminal.for_stdout(), usize::MAX).join("\n"))?;
    session.terminal.info(
        "run the same command on every other member, then start each with its new --listen-peer",
    );
    Ok(Exit::Success)
}

fn readdress_failure(error: ReaddressError) -> Failure {
    let (kind, remedy) = match &error {
        ReaddressError::AmbiguousName(_) | ReaddressError::DuplicateUrl(_) => {
            (FailureKind::Conflict, "")
        }
        ReaddressError::AddressFile(_) => (FailureKind::Failed, ""),
        ReaddressError::Lock(synod_sys::lock::Error::Held { .. }) => (
            FailureKind::Conflict,
            ". Stop the member first; while the cluster has a quorum, `synod member update` changes \
             an address",
        ),
        ReaddressError::Lock(_) => (FailureKind::Failed, ""),
        ReaddressError::UnknownMember { .. } => (FailureKind::NotFound, ""),
    };
    Failure::new(kind, format!("{:#}; nothing was changed{remedy}", anyhow::Error::new(error)))
}
