//! In-memory TLS handshakes between members.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection};
use synod_base::{ClusterId, MemberId};
use synod_crypto::{
    ClientAuth, ClientCertificate, ClusterCa, ClusterTrust, MemberCredentials, MemberIdentity,
    MemberKey, client_config, member_client, member_server, server_config,
};

fn authority(cluster: u64) -> ClusterCa {
    ClusterCa::create(ClusterId::new(cluster)).unwrap()
}

fn member(authority: &ClusterCa, id: u64) -> MemberCredentials {
    let key = MemberKey::create().unwrap();
    let hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
    let issued = authority.issue(MemberId::new(id), &key.request().unwrap(), &hosts).unwrap();
    key.with_certificates(issued).unwrap()
}

fn trust(credentials: &MemberCredentials) -> ClusterTrust {
    ClusterTrust::Authority(credentials.authority_certificate().clone())
}

/// Runs a handshake and returns the client identity seen by the server.
fn handshake(
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
) -> Result<Option<MemberIdentity>, rustls::Error> {
    let name = ServerName::try_from("localhost").unwrap();
    let mut client = ClientConnection::new(client, name).unwrap();
    let mut server = ServerConnection::new(server).unwrap();
    while client.is_handshaking() || server.is_handshaking() {
        let mut bytes = Vec::new();
        client.write_tls(&mut bytes).unwrap();
        server.read_tls(&mut &bytes[..]).unwrap();
        server.process_new_packets()?;
        bytes.clear();
        server.write_tls(&mut bytes).unwrap();
        client.read_tls(&mut &bytes[..]).unwrap();
        client.process_new_packets()?;
    }
    let presented = server.peer_certificates().and_then(|certificates| certificates.first());
    Ok(presented.map(|certificate| MemberIdentity::from_certificate(certificate).unwrap()))
}

#[test]
fn accepts_only_members_of_same_cluster() {
    let (ours, theirs) = (authority(1), authority(2));
    let (one, two, foreign) = (member(&ours, 1), member(&ours, 2), member(&theirs, 2));
    let client = |from| member_client(trust(from), Some(from)).unwrap();
    let seen = handshake(client(&one), member_server(&two).unwrap()).unwrap();
    let identity = MemberIdentity { cluster: ClusterId::new(1), member: MemberId::new(1) };
    assert_eq!(seen, Some(identity));
    handshake(client(&one), member_server(&foreign).unwrap()).unwrap_err();
    // The foreign client trusts this cluster, but its certificate is from an unknown CA.
    let client = member_client(trust(&one), Some(&foreign)).unwrap();
    handshake(client, member_server(&two).unwrap()).unwrap_err();
}

#[test]
fn digest_trusts_only_matching_ca() {
    let (ours, theirs) = (authority(1), authority(2));
    let server = |authority| member_server(&member(authority, 1)).unwrap();
    let client = || member_client(ClusterTrust::Digest(ours.digest()), None).unwrap();
    assert_eq!(handshake(client(), server(&ours)).unwrap(), None);
    handshake(client(), server(&theirs)).unwrap_err();
}

#[test]
fn files_are_private_and_round_trip() {
    let directory = tempfile::tempdir().unwrap();
    let (ca_path, path) = (directory.path().join("ca.pem"), directory.path().join("member.pem"));
    let ours = authority(7);
    ours.save(&ca_path).unwrap();
    let loaded = ClusterCa::load(&ca_path).unwrap();
    assert_eq!((loaded.cluster(), loaded.digest()), (ours.cluster(), ours.digest()));
    // Certificates from the loaded CA work with those from the original.
    let (one, two) = (member(&ours, 1), member(&loaded, 2));
    two.save(&path).unwrap();
    let two = MemberCredentials::load(&path).unwrap();
    assert_eq!(two.identity().member, MemberId::new(2));
    let client = member_client(trust(&one), Some(&one)).unwrap();
    handshake(client, member_server(&two).unwrap()).unwrap();
    for path in [&ca_path, &path] {
        assert_eq!(std::fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600);
    }
    ClusterCa::load(&path).unwrap_err();
    MemberCredentials::load(&ca_path).unwrap_err();
}

#[test]
fn rejects_wrong_key_forged_request_and_invalid_host() {
    let ours = authority(1);
    let (key, other) = (MemberKey::create().unwrap(), MemberKey::create().unwrap());
    let issued = ours.issue(MemberId::new(1), &key.request().unwrap(), &[]).unwrap();
    other.with_certificates(issued).unwrap_err();
    let mut forged = key.request().unwrap();
    *forged.last_mut().unwrap() ^= 1;
    ours.issue(MemberId::new(1), &forged, &[]).unwrap_err();
    ours.issue(MemberId::new(1), &key.request().unwrap(), &["not a host".into()]).unwrap_err();
}

#[test]
fn enforces_client_auth_policy() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("member.pem");
    let ours = authority(1);
    member(&ours, 1).save(&path).unwrap();
    // One file contains the certificate, the CA and the key, so it serves as all three.
    let pem = std::fs::read(&path).unwrap();
    let client = || client_config(&pem, None, &["h2"]).unwrap();
    let server = |clients| server_config(&path, &path, clients, &["h2"]).unwrap();
    handshake(client(), server(ClientAuth::Disabled)).unwrap();
    handshake(client(), server(ClientAuth::Optional(&pem))).unwrap();
    handshake(client(), server(ClientAuth::Required(&pem))).unwrap_err();
    let own = ClientCertificate { certificate: &path, key: &path };
    let known = client_config(&pem, Some(own), &["h2"]).unwrap();
    let seen = handshake(known, server(ClientAuth::Required(&pem))).unwrap();
    assert_eq!(seen.map(|seen| seen.member), Some(MemberId::new(1)));
    let empty = directory.path().join("empty");
    std::fs::write(&empty, "").unwrap();
    server_config(&empty, &path, ClientAuth::Disabled, &[]).unwrap_err();
}
