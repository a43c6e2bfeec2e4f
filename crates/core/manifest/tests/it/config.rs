//! Configurations, secrets, `files` and `reload`. Their errors are in `testdata/problems.txt`.

use synod_manifest::{ManifestOptions, expand, profiles};
use synod_spec::{App, ConfigFormat, ConfigSource, Reload, SecretSource};

use crate::{app, read_with};

const SHOP: &str = r#"
app = "shop"
vars = { reload = "http:/reload", region = "eu" }

[config]
shop = { file = "shop.YML", schema = "schema.json", profiles.prod = "prod.yaml" }
flags.from = "platform/flags"
banner.value = "$${not.a.reference}\n"
limits.value = { orders = { max = 1_0.5, min = 1 }, "per region" = [{ id = "${vars.region}" }] }

[secret]
db.env = "DB_PASSWORD"
key.generate = "32B"
tls.file = "tls.pem"
token = {}

[service.api]
run = "./api ${config.limits.orders.max}"
ports.web = "auto"
env = { BANNER = "${config.banner}", DB = "${secret.db},${secret.db.previous}" }
files = { "etc/shop.yaml" = "config.shop", "key.previous" = "secret.key.previous" }
reload = "${vars.reload}"

[profile.ci]
config.shop.from = "platform/shop"
config.flags = { value = { new = true }, format = "json" }
config.limits.value.orders.min = 2
secret.db.generate = "16B"
"#;

fn with_profile(text: &str, name: &str) -> App {
    let options = ManifestOptions { profile: Some(name.into()), ..ManifestOptions::default() };
    read_with(text, &options).unwrap()
}

#[test]
fn reads_sources_and_references() {
    let shop = app(SHOP);
    let formats = ["banner", "limits", "shop"].map(|name| shop.configs[name].format);
    assert_eq!(formats, [ConfigFormat::Text, ConfigFormat::Toml, ConfigFormat::Yaml]);
    assert_eq!(shop.secrets["tls"], SecretSource::File("/srv/shop/tls.pem".into()));
    assert_eq!(shop.secrets["token"], SecretSource::Command);
    let api = &shop.services["api"];
    assert_eq!(api.config_names(), ["banner", "limits", "shop"].into());
    assert_eq!(api.secret_names(), ["db", "key"].into());
    assert_eq!(api.reload, Reload::Http { port: "web".into(), path: "/reload".into() });
}

#[test]
fn selected_profile_activates_its_layer() {
    assert_eq!(profiles(SHOP), ["ci", "prod"]);
    assert!(app(SHOP).configs["shop"].active.is_empty());
    assert_eq!(with_profile(SHOP, "prod").configs["shop"].active, ["prod"]);
    let explicit = SHOP.replace("schema = ", "active = '', schema = ");
    assert!(with_profile(&explicit, "prod").configs["shop"].active.is_empty());
}

#[test]
fn profile_merges_tables_and_replaces_other_sources() {
    let shop = with_profile(SHOP, "ci");
    let limits = "orders.max = 10.5\norders.min = 2\n\"per region\" = [{ id = \"eu\" }]\n";
    assert_eq!(shop.configs["limits"].source, ConfigSource::Value(limits.into()));
    assert_eq!(shop.configs["flags"].source, ConfigSource::Value("{\n  \"new\": true\n}\n".into()));
    assert_eq!(shop.configs["shop"].schema, None);
    assert_eq!(shop.secrets["db"], SecretSource::Generate { bytes: 16 });
}

#[test]
fn expanded_manifest_round_trips() {
    for shop in [app(SHOP), with_profile(SHOP, "ci"), with_profile(SHOP, "prod")] {
        assert_eq!(app(&expand(&shop)), shop);
    }
}

#[test]
fn service_without_files_may_set_synod_files() {
    let shop = app("app = 'a'\n[service.s]\nrun = 'x $${secret.k}'\nenv.SYNOD_FILES = '/srv'\n");
    assert!(!shop.has_configs_or_secrets());
}
