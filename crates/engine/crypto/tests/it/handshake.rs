//! In-memory TLS handshakes between members.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection};
use synod_base::{ClusterId, MemberId};
use synod_crypto::{
    ClientAuth, ClientCertificate, ClusterCa, ClusterTrust, MemberCredentials, MemberIdentity,
    MemberKey, client_config, member_client_config, member_server_config, server_config,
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
    let (ca, other_ca) = (authority(1), authority(2));
    let (one, two, foreign) = (member(&ca, 1), member(&ca, 2), member(&other_ca, 2));
    let client = |credentials| member_client_config(trust(credentials), Some(credentials)).unwrap();
    let client_identity = handshake(client(&one), member_server_config(&two).unwrap()).unwrap();
    let identity = MemberIdentity { cluster: ClusterId::new(1), member: MemberId::new(1) };
    assert_eq!(client_identity, Some(identity));
    handshake(client(&one), member_server_config(&foreign).unwrap()).unwrap_err();
    // The foreign client trusts this cluster, but its certificate is from an unknown CA.
    let client = member_client_config(trust(&one), Some(&foreign)).unwrap();
    handshake(client, member_server_config(&two).unwrap()).unwrap_err();
}

#[test]
fn digest_trusts_only_matching_ca() {
    let (ca, other_ca) = (authority(1), authority(2));
    let server = |authority| member_server_config(&member(authority, 1)).unwrap();
    let client = || member_client_config(ClusterTrust::Digest(ca.digest()), None).unwrap();
    assert_eq!(handshake(client(), server(&ca)).unwrap(), None);
    handshake(client(), server(&other_ca)).unwrap_err();
}

#[test]
fn files_are_private_and_round_trip() {
    let directory = tempfile::tempdir().unwrap();
    let (ca_path, path) = (directory.path().join("ca.pem"), directory.path().join("member.pem"));
    let ca = authority(7);
    ca.save(&ca_path).unwrap();
    let loaded = ClusterCa::load(&ca_path).unwrap();
    assert_eq!((loaded.cluster(), loaded.digest()), (ca.cluster(), ca.digest()));
    // Certificates from the loaded CA work with those from the original.
    let (one, two) = (member(&ca, 1), member(&loaded, 2));
    two.save(&path).unwrap();
    let two = MemberCredentials::load(&path).unwrap();
    assert_eq!(two.identity().member, MemberId::new(2));
    let client = member_client_config(trust(&one), Some(&one)).unwrap();
    handshake(client, member_server_config(&two).unwrap()).unwrap();
    for path in [&ca_path, &path] {
        assert_eq!(std::fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600);
    }
    ClusterCa::load(&path).unwrap_err();
    MemberCredentials::load(&ca_path).unwrap_err();
}

#[test]
fn rejects_wrong_key_forged_request_and_invalid_host() {
    let ca = authority(1);
    let (key, other) = (MemberKey::create().unwrap(), MemberKey::create().unwrap());
    let issued = ca.issue(MemberId::new(1), &key.request().unwrap(), &[]).unwrap();
    other.with_certificates(issued).unwrap_err();
    let mut forged = key.request().unwrap();
    *forged.last_mut().unwrap() ^= 1;
    ca.issue(MemberId::new(1), &forged, &[]).unwrap_err();
    ca.issue(MemberId::new(1), &key.request().unwrap(), &["not a host".into()]).unwrap_err();
}

#[test]
fn enforces_client_auth_policy() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("member.pem");
    let ca = authority(1);
    member(&ca, 1).save(&path).unwrap();
    // One file contains the certificate, the CA and the key, so it serves as all three.
    let pem = std::fs::read(&path).unwrap();
    let client = || client_config(&pem, None, &["h2"]).unwrap();
    let server = |client_auth| server_config(&path, &path, client_auth, &["h2"]).unwrap();
    handshake(client(), server(ClientAuth::Disabled)).unwrap();
    handshake(client(), server(ClientAuth::Optional(&pem))).unwrap();
    handshake(client(), server(ClientAuth::Required(&pem))).unwrap_err();
    let certificate = ClientCertificate { certificate: &path, key: &path };
    let authenticated_client = client_config(&pem, Some(certificate), &["h2"]).unwrap();
    let client_identity =
        handshake(authenticated_client, server(ClientAuth::Required(&pem))).unwrap();
    assert_eq!(
        client_identity.map(|client_identity| client_identity.member),
        Some(MemberId::new(1))
    );
    let empty = directory.path().join("empty");
    std::fs::write(&empty, "").unwrap();
    server_config(&empty, &path, ClientAuth::Disabled, &[]).unwrap_err();
}
