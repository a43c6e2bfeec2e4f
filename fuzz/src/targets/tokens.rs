//! Words that people hand to each other: invitations, addresses, descriptions of clusters; and the
//! certificates that strangers show.

use synod_crypto::{JoinToken, MemberIdentity, common_name};
use synod_member::{InitialCluster, host_and_port, split_url};

use crate::target::FuzzTarget;

const CLUSTER: &str = "n1=http://127.0.0.1:2380,n2=https://[::1]:2380,n2=http://b:1";

/// A certificate of member 7 of cluster 7, with `user` as its common name. Made by openssl.
const CERTIFICATE: &[u8] = include_bytes!("../../testdata/certificate.der");

pub(crate) const TARGET: FuzzTarget = FuzzTarget {
    name: "tokens",
    samples: || {
        let token = format!("synod-join-{}", "0aZ_-9".repeat(15).split_at(86).0);
        vec![token.into(), CLUSTER.into(), "http://[::1]:2380/".into(), CERTIFICATE.into()]
    },
    run: |bytes| {
        let text = String::from_utf8_lossy(bytes);
        if let Ok(token) = text.parse::<JoinToken>() {
            assert_eq!(token.to_string(), text.trim(), "a token has one spelling");
        }
        if let Ok(cluster) = InitialCluster::parse("token", &text) {
            for (name, _) in cluster.members() {
                cluster.bootstrap_config(name).expect("it is one of them");
            }
        }
        assert_eq!(split_url(&text).is_ok(), host_and_port(&text).is_some());
        let certificate = bytes.into();
        let _ = common_name(&certificate);
        let _ = MemberIdentity::from_certificate(&certificate);
    },
    heap_per_byte: 128,
    heap_base: 64 << 10,
};
