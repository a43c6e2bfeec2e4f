//! Who gets through a handshake between members, without sockets.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection};
use synod_base::{ClusterId, MemberId};
use synod_crypto::{
    Clients, ClusterCa, Credentials, MemberIdentity, MemberKey, OwnCertificate, Trust,
    client_config, member_client, member_server, server_config,
};

fn authority(cluster: u64) -> ClusterCa {
    ClusterCa::create(ClusterId::new(cluster)).unwrap()
}

fn member(authority: &ClusterCa, id: u64) -> Credentials {
    let key = MemberKey::create().unwrap();
    let hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
    let issued = authority.issue(MemberId::new(id), &key.request().unwrap(), &hosts).unwrap();
    key.with_certificates(issued).unwrap()
}

fn trust(credentials: &Credentials) -> Trust {
    Trust::Authority(credentials.authority_certificate().clone())
}

/// Whom the server sees, or why one of the two gave up.
fn shake_hands(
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
    let shown = server.peer_certificates().and_then(|certificates| certificates.first());
    Ok(shown.map(|certificate| MemberIdentity::of(certificate).unwrap()))
}

#[test]
fn members_of_one_cluster_know_each_other_and_no_one_else() {
    let (ours, theirs) = (authority(1), authority(2));
    let (one, two, foreign) = (member(&ours, 1), member(&ours, 2), member(&theirs, 2));
    let client = |from| member_client(trust(from), Some(from)).unwrap();
    let seen = shake_hands(client(&one), member_server(&two).unwrap()).unwrap();
    let identity = MemberIdentity { cluster: ClusterId::new(1), member: MemberId::new(1) };
    assert_eq!(seen, Some(identity));
    shake_hands(client(&one), member_server(&foreign).unwrap()).unwrap_err();
    // The foreign one would trust us, but shows a certificate that we don't know.
    let client = member_client(trust(&one), Some(&foreign)).unwrap();
    shake_hands(client, member_server(&two).unwrap()).unwrap_err();
}

#[test]
fn a_digest_finds_its_cluster_and_no_other() {
    let (ours, theirs) = (authority(1), authority(2));
    let server = |authority| member_server(&member(authority, 1)).unwrap();
    let client = || member_client(Trust::Digest(ours.digest()), None).unwrap();
    assert_eq!(shake_hands(client(), server(&ours)).unwrap(), None);
    shake_hands(client(), server(&theirs)).unwrap_err();
}

#[test]
fn files_are_private_and_read_back() {
    let directory = tempfile::tempdir().unwrap();
    let (ca_path, path) = (directory.path().join("ca.pem"), directory.path().join("member.pem"));
    let ours = authority(7);
    ours.save(&ca_path).unwrap();
    let loaded = ClusterCa::load(&ca_path).unwrap();
    assert_eq!((loaded.cluster(), loaded.digest()), (ours.cluster(), ours.digest()));
    // What the loaded one issues is good with what the first one issued.
    let (one, two) = (member(&ours, 1), member(&loaded, 2));
    two.save(&path).unwrap();
    let two = Credentials::load(&path).unwrap();
    assert_eq!(two.identity().member, MemberId::new(2));
    let client = member_client(trust(&one), Some(&one)).unwrap();
    shake_hands(client, member_server(&two).unwrap()).unwrap();
    for path in [&ca_path, &path] {
        assert_eq!(std::fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600);
    }
    ClusterCa::load(&path).unwrap_err();
    Credentials::load(&ca_path).unwrap_err();
}

#[test]
fn a_certificate_fits_its_key_only() {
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
fn a_front_asks_its_clients_for_what_it_was_told_to() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("member.pem");
    let ours = authority(1);
    member(&ours, 1).save(&path).unwrap();
    // One file holds certificate, authority and key: good for all three places.
    let pem = std::fs::read(&path).unwrap();
    let client = || client_config(&pem, None, &["h2"]).unwrap();
    let server = |clients| server_config(&path, &path, clients, &["h2"]).unwrap();
    shake_hands(client(), server(Clients::Any)).unwrap();
    shake_hands(client(), server(Clients::OfOrWithout(&pem))).unwrap();
    shake_hands(client(), server(Clients::Of(&pem))).unwrap_err();
    let own = OwnCertificate { certificate: &path, key: &path };
    let known = client_config(&pem, Some(own), &["h2"]).unwrap();
    let seen = shake_hands(known, server(Clients::Of(&pem))).unwrap();
    assert_eq!(seen.map(|seen| seen.member), Some(MemberId::new(1)));
    let empty = directory.path().join("empty");
    std::fs::write(&empty, "").unwrap();
    server_config(&empty, &path, Clients::Any, &[]).unwrap_err();
}
