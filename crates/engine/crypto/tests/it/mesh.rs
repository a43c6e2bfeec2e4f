//! In-memory TLS handshakes between identities of the mesh.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConnection, ServerConnection};
use synod_base::ClusterId;
use synod_crypto::{MeshCa, MeshPeer, MeshTls, NodeKey, mesh_peer, mesh_tls_name};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

fn authority() -> MeshCa {
    MeshCa::create(ClusterId::new(1)).unwrap()
}

fn peer(node_id: &str, service: &str) -> MeshPeer {
    MeshPeer { node_id: node_id.into(), spiffe_path: format!("/app/shop/service/{service}") }
}

fn issue(ca: &MeshCa, peer: &MeshPeer, now: SystemTime) -> String {
    let key = NodeKey::create().unwrap();
    ca.issue(peer, &key.request().unwrap(), now).unwrap() + &key.to_pem()
}

fn tls(roots: &[&MeshCa], signer: &MeshCa, peer: &MeshPeer) -> MeshTls {
    let roots: String = roots.iter().map(|root| root.certificate_pem()).collect();
    MeshTls::new(&roots, &issue(signer, peer, SystemTime::now())).unwrap()
}

/// Runs a handshake and returns the caller that the server sees.
fn handshake(from: &MeshTls, to: &MeshTls, expected: &MeshPeer) -> Result<MeshPeer, rustls::Error> {
    let name = mesh_tls_name(&expected.node_id, &expected.spiffe_path).try_into().unwrap();
    let mut client = ClientConnection::new(from.client.clone(), name)?;
    let mut server = ServerConnection::new(to.server.clone())?;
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
    Ok(mesh_peer(&server.peer_certificates().unwrap()[0]).unwrap())
}

#[test]
fn client_accepts_only_the_named_identity_on_the_named_node() {
    let ca = authority();
    let (order, payment) = (peer("a1", "Odd_name.x"), peer("b2", "payment"));
    let (from, to) = (tls(&[&ca], &ca, &order), tls(&[&ca], &ca, &payment));
    assert_eq!(handshake(&from, &to, &payment).unwrap(), order);
    assert_eq!(handshake(&to, &from, &order).unwrap(), payment);
    handshake(&from, &to, &peer("a1", "payment")).unwrap_err();
    handshake(&from, &to, &peer("b2", "stock")).unwrap_err();
}

#[test]
fn both_sides_require_a_current_certificate_under_their_roots() {
    let (old, new, order) = (authority(), authority(), peer("a1", "order"));
    let (before, during) = (tls(&[&old], &old, &order), tls(&[&old, &new], &old, &order));
    let after = tls(&[&old, &new], &new, &order);
    handshake(&during, &after, &order).unwrap();
    handshake(&after, &during, &order).unwrap();
    handshake(&before, &after, &order).unwrap_err();
    handshake(&after, &before, &order).unwrap_err();
    let long_ago = SystemTime::now() - MeshCa::LEAF_LIFETIME - Duration::from_secs(60);
    let expired = MeshTls::new(&old.certificate_pem(), &issue(&old, &order, long_ago)).unwrap();
    handshake(&expired, &before, &order).unwrap_err();
    handshake(&before, &expired, &order).unwrap_err();
}

#[test]
fn certificates_are_x509_svids() {
    let ca = MeshCa::from_pem(&authority().to_pem()).unwrap();
    let leaf = issue(&ca, &peer("a1", "order"), SystemTime::now());
    let domain = "spiffe://0000000000000001.synod";
    let id = format!("{domain}/app/shop/service/order");
    let dns = GeneralName::DNSName("order.service.shop.a1.mesh.synod");
    for (pem, is_ca, names) in [
        (ca.certificate_pem(), true, vec![GeneralName::URI(domain)]),
        (leaf, false, vec![GeneralName::URI(&id), dns]),
    ] {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let (_, parsed) = X509Certificate::from_der(&der).unwrap();
        assert_eq!(parsed.subject_alternative_name().unwrap().unwrap().value.general_names, names);
        assert_eq!(parsed.basic_constraints().unwrap().unwrap().value.ca, is_ca);
        let usage = parsed.key_usage().unwrap().unwrap();
        assert!(usage.critical && !usage.value.crl_sign());
        assert_eq!((usage.value.key_cert_sign(), usage.value.digital_signature()), (is_ca, !is_ca));
        assert_eq!(mesh_peer(&der).is_none(), is_ca);
    }
}

#[test]
fn rejects_malformed_input() {
    let (ca, order) = (authority(), peer("a1", "order"));
    ca.issue(&order, "no request", SystemTime::now()).unwrap_err();
    let identity = issue(&ca, &order, SystemTime::now());
    MeshTls::new("", &identity).unwrap_err();
    MeshTls::new(&ca.certificate_pem(), &(NodeKey::create().unwrap().to_pem() + &identity))
        .unwrap_err();
}

#[test]
fn different_identities_have_different_valid_names() {
    let long = "a".repeat(64);
    let words = ["a", "A", "a.a", "a_a", "-a", "", "service", &long, &long[1..]];
    let mut names = BTreeSet::new();
    for (node, app, name) in
        words.iter().flat_map(|a| words.iter().flat_map(move |b| words.map(|c| (a, b, c))))
    {
        let name = mesh_tls_name(node, &format!("/app/{app}/subscription/{name}"));
        ServerName::try_from(&*name).unwrap();
        assert!(names.insert(name.to_lowercase()), "{name}");
    }
}
