use synod_catalog::CallerLocation::{self, Container, OtherMachine, SameMachine};
use synod_catalog::{Caller, CatalogRegistration, CatalogService, ManagedService};

use crate::support::{Fixture, node, register, service};

#[test]
fn connections_are_classified_by_their_addresses() {
    let of = |peer: &str| CallerLocation::of(peer.parse().unwrap(), [192, 0, 2, 1].into());
    assert_eq!(["::1", "::ffff:127.0.0.1", "192.0.2.1"].map(of), [SameMachine; 3]);
    assert_eq!(["127.212.0.1", "192.0.2.2"].map(of), [Container, OtherMachine]);
}

#[tokio::test]
async fn callers_get_only_addresses_that_they_can_reach() {
    let catalog = Fixture::new().await.catalog;
    let other = CatalogRegistration { node: node("192.0.2.2"), ..CatalogRegistration::default() };
    catalog.apply("other", &other.into()).await.unwrap();
    let managed = |published: &str| {
        let stable_addresses = [("other".into(), ([127, 0, 0, 1], 7).into())].into();
        Some(Box::new(ManagedService {
            stable_addresses,
            published: published.parse().ok(),
            ..ManagedService::default()
        }))
    };
    for (address, managed, asked, expected) in [
        ("", None, "other", ["192.0.2.1:1"; 3]),
        ("db.example", None, "other", ["db.example:1"; 3]),
        ("127.0.0.1", None, "own", ["127.0.0.1:1", "10.212.0.1:1", ""]),
        ("LocalHost", None, "own", ["LocalHost:1", "10.212.0.1:1", ""]),
        ("::1", None, "other", [""; 3]),
        ("127.0.0.1", managed(""), "other", ["127.0.0.1:7", "10.212.0.1:7", ""]),
        ("127.0.0.1", managed(""), "own", ["127.0.0.1:1", "10.212.0.1:1", ""]),
        (
            "10.212.0.9",
            managed("0.0.0.0:8"),
            "other",
            ["127.0.0.1:7", "10.212.0.1:7", "192.0.2.1:8"],
        ),
        ("10.212.0.9", managed("192.0.2.9:8"), "own", ["", "", "192.0.2.9:8"]),
    ] {
        let service =
            CatalogService { address: address.into(), port: 1, managed, ..service("a", "web") };
        catalog.apply("own", &register(service, vec![])).await.unwrap();
        let view = catalog.view();
        let listed = [SameMachine, Container, OtherMachine].map(|location| {
            let caller = Caller { node: asked.into(), location };
            let listed = caller.address_of(&view, view.instance("own", "a").unwrap());
            listed.map(|it| format!("{}:{}", it.host, it.port)).unwrap_or_default()
        });
        assert_eq!(listed, expected, "{address}, asking {asked}");
    }
}
