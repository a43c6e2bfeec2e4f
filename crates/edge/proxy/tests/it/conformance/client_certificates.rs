//! Client certificates, over a public HTTPS listener.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};
use synod_crypto::{ClientCertificate, client_config};
use synod_proxy::{GatewayCertificate, GatewayCredentials, GatewaySecret};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{Harness, row};

const LISTENER: &str = "https://127.0.0.1:0";
const HOST: &str = "devices.example.org";
const MANIFEST: &str = r#"
    [secret.ca]
    [secret.other-ca]
    [route.devices]
    host = "devices.example.org"
    tls = "local"
    auth.client_ca = "secret.ca"
    to = "api"
    [route.other]
    host = "devices.example.org"
    path = "/other"
    tls = "local"
    auth.client_ca = "secret.other-ca"
    to = "api"
"#;

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority(name: &str, parent: Option<&Authority>) -> Authority {
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    match parent {
        Some(parent) => Authority::signed_by(params, key, parent).unwrap(),
        None => Authority::self_signed(params, key).unwrap(),
    }
}

/// Returns a chain and its key in one PEM text.
fn issue(issuer: &Authority, change: fn(&mut CertificateParams)) -> String {
    let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "sensor-1");
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    params.signed_by(&key, issuer).unwrap().pem() + &issuer.pem() + &key.serialize_pem()
}

#[tokio::test]
async fn each_route_verifies_the_chain() {
    let (ca, other_ca) = (authority("CA", None), authority("CA", None));
    let valid = issue(&ca, |_| ());
    let mut credentials = GatewayCredentials::default();
    credentials.insert_secret("shop", "ca", GatewaySecret::new(ca.pem()));
    credentials.insert_secret("shop", "other-ca", GatewaySecret::new(other_ca.pem()));
    let (chain_pem, key_pem) = (valid.clone(), valid.clone());
    credentials.certificates.push(GatewayCertificate { host: HOST.into(), chain_pem, key_pem });
    let harness = Harness::with_options(MANIFEST, |options| {
        options.proxy.credentials = credentials.into();
        options.proxy.public_listeners = LISTENER.parse().unwrap();
    })
    .await;

    let get = |path| row(&format!("GET {HOST}{path}")).header("synod-consumer", "admin");
    let expired = issue(&ca, |it| it.not_after = rcgen::date_time_ymd(2020, 1, 1));
    let for_servers =
        issue(&ca, |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]);
    let rows = [
        (Some(valid.clone()), get("/").forwards("synod-consumer", "sensor-1")),
        (Some(valid), get("/other").status(403)),
        (Some(issue(&other_ca, |_| ())), get("/other")),
        (Some(issue(&authority("intermediate", Some(&ca)), |_| ())), get("/")),
        (Some(expired), get("/").status(403)),
        (Some(for_servers), get("/").status(403)),
        (None, get("/").status(403)),
    ];
    let file = tempfile::NamedTempFile::new().unwrap();
    for (pem, row) in rows {
        let certificate = pem.map(|pem| {
            std::fs::write(&file, pem).unwrap();
            ClientCertificate { certificate: file.path(), key: file.path() }
        });
        let config = client_config(ca.pem().as_bytes(), certificate, &[]).unwrap();
        let tcp = TcpStream::connect(harness.address(LISTENER)).await.unwrap();
        let tls = TlsConnector::from(config).connect(HOST.try_into().unwrap(), tcp).await.unwrap();
        assert_eq!(row.failure(&row.send_on(tls).await), None);
    }
    harness.check([get("/").status(403)]).await;
}
