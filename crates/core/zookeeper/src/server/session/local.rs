//! The requests that need no call to the store.

use synod_base::Revision;
use synod_znode::{ErrorCode, Identity, SessionId};

use super::ConnectionEnd;
use super::client_io::ClientIo;
use crate::reads::ReadHandler;
use crate::server::shared::{ServerOptions, SharedState};
use crate::wire::{JuteWriter, Request, RequestError, ResponseHeader};

/// Bounds a connection's identities, which each of its writes carries through the log.
const IDENTITY_BYTES_MAX: usize = 16 << 10;

/// Writes the response. After some errors, ZooKeeper also closes the connection.
pub(super) fn respond(
    io: &mut ClientIo,
    shared: &mut SharedState,
    session: SessionId,
    xid: i32,
    request: Result<Request, RequestError>,
) -> Result<(), ConnectionEnd> {
    let header = ResponseHeader::ok(xid, shared.mirror.revision);
    let auth_header = ResponseHeader::ok(xid, Revision::ZERO);
    match request {
        Ok(Request::Auth { scheme, credentials }) => {
            let result = authenticate(io, &shared.options, &scheme, credentials.as_deref());
            result
                .map_or(auth_header.with_error(ErrorCode::AuthFailed), |()| auth_header)
                .start(&mut io.output);
            return result;
        }
        Ok(Request::Sasl) => {
            // The Java client expects a token even in an error.
            auth_header.with_error(ErrorCode::AuthFailed).start(&mut io.output).buffer(None);
            return Err(ConnectionEnd);
        }
        Ok(request) => read(io, shared, session, header, &request),
        Err(RequestError::Malformed) => {
            header.with_error(ErrorCode::Marshalling).start(&mut io.output);
        }
        Err(RequestError::UnknownOpcode) => {
            let header = ResponseHeader { zxid: None, ..header };
            header.with_error(ErrorCode::Unimplemented).start(&mut io.output);
            return Err(ConnectionEnd);
        }
    }
    Ok(())
}

fn read(
    io: &mut ClientIo,
    shared: &mut SharedState,
    session: SessionId,
    header: ResponseHeader,
    request: &Request,
) {
    let SharedState { mirror, watches, .. } = shared;
    let (connection, identities) = (io.id, &io.identities);
    let mut handler = ReadHandler { mirror, watches, connection, session, identities };
    if let Request::SetWatches(watches) = request {
        handler.set_watches(watches).iter().for_each(|missed| io.send_event(missed));
        return drop(header.start(&mut io.output));
    }
    let mut out = header.start(&mut io.output);
    if let Err(code) = write_body(&mut handler, request, &mut out) {
        header.with_error(code).write(out.clear());
    }
}

fn write_body(
    handler: &mut ReadHandler<'_>,
    request: &Request,
    out: &mut JuteWriter<'_>,
) -> Result<(), ErrorCode> {
    match request {
        Request::AddWatch { path, is_recursive } => handler.add_watch(path, *is_recursive, out),
        Request::CheckWatches { path, kinds } => handler.check_watches(path, *kinds)?,
        Request::GetAcl { path } => handler.acl(path, out)?,
        Request::GetAllChildrenNumber { path } => handler.descendant_count(path, out)?,
        Request::GetEphemerals { prefix } => handler.ephemerals(prefix, out),
        Request::MultiRead(ops) => handler.multi_read(ops, out)?,
        Request::Ping => {}
        Request::Read(op) => handler.read(op, out)?,
        Request::Reconfig => return Err(ErrorCode::ReconfigDisabled),
        Request::RemoveWatches { path, kinds } => handler.remove_watches(path, *kinds)?,
        Request::WhoAmI => handler.who_am_i(out),
        Request::Auth { .. }
        | Request::CloseSession
        | Request::Multi(_)
        | Request::Sasl
        | Request::SetWatches(_)
        | Request::Sync { .. }
        | Request::Write(_) => unreachable!("the callers handle these"),
    }
    Ok(())
}

/// Adds the identity that the credentials prove. Any password is accepted, since a wrong one gives
/// an identity that no ACL names.
fn authenticate(
    io: &mut ClientIo,
    options: &ServerOptions,
    scheme: &str,
    credentials: Option<&[u8]>,
) -> Result<(), ConnectionEnd> {
    let credentials = match (scheme, credentials) {
        ("digest", Some(credentials)) => credentials,
        // The connection has had these from its start, if at all.
        ("ip" | "x509", _) if io.identities.iter().any(|it| it.scheme == scheme) => return Ok(()),
        _ => return Err(ConnectionEnd),
    };
    let user = credentials.split(|byte| *byte == b':').next().unwrap_or_default();
    let id = format!("{}:{}", String::from_utf8_lossy(user), (options.digest)(credentials));
    let superuser = (options.super_digest.as_ref() == Some(&id)).then(Identity::superuser);
    for identity in superuser.into_iter().chain([Identity::new("digest", id)]) {
        if !io.identities.contains(&identity) {
            io.identities.push(identity);
        }
    }
    if identity_bytes(&io.identities) > IDENTITY_BYTES_MAX { Err(ConnectionEnd) } else { Ok(()) }
}

pub(super) fn identity_bytes(identities: &[Identity]) -> usize {
    identities.iter().map(|identity| 8 + identity.scheme.len() + identity.id.len()).sum()
}
