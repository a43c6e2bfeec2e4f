use synod_manifest::ManifestOptions;

use super::*;

fn exported(for_swarm: bool) -> ExportedProject {
    let path = Path::new("/notes/app.toml");
    let app = synod_manifest::parse(include_str!("app.toml"), path, &ManifestOptions::default());
    let config_value = &|_: &str, _: &str| Some("costs $5".to_owned());
    let options =
        ExportOptions { for_swarm, root: Path::new("/notes"), registry: None, config_value };
    export(&app.unwrap(), &options)
}

fn omits(project: &ExportedProject, key: &str) -> bool {
    project.omissions.iter().any(|line| line.starts_with(&format!("{key}: ")))
}

#[test]
fn resolves_references_and_escapes_literal_text() {
    let ExportedProject { document, .. } = exported(false);
    let web = &document["services"]["web"];
    assert_eq!(web["command"], json!(["serve", "8081", "$$HOME"]));
    for (name, value) in [
        ("DB_HOST", "db"),
        ("KEY", "${SECRET_KEY:?}"),
        ("MOTD", "costs $$5"),
        ("PORT", "8081"),
        ("TOKEN", "${TOKEN:?}"),
        ("WEB_URL", "http://web:8081"),
    ] {
        assert_eq!(web["environment"][name], value);
    }
    assert_eq!(web["build"], json!({"context": "./web", "dockerfile": "Dockerfile"}));
    assert_eq!(document["configs"]["motd"]["content"], "costs $$5");
}

#[test]
fn compose_keeps_the_start_order_and_lists_omissions() {
    let project = exported(false);
    let services = &project.document["services"];
    assert_eq!(services["migrate"]["depends_on"]["db"]["condition"], "service_healthy");
    assert_eq!(
        services["web"]["depends_on"]["migrate"]["condition"],
        "service_completed_successfully"
    );
    assert_eq!(services["db"]["ports"], json!(["127.0.0.1:15432:5432"]));
    assert!(services["migrate"]["restart"].is_null() && services["tool"].is_null());
    for key in ["route.site", "secret.key", "service.db.place", "service.tool.image"] {
        assert!(omits(&project, key), "{key}: {:?}", project.omissions);
    }
}

#[test]
fn swarm_keeps_placement_and_does_not_expose_a_loopback_port() {
    let project = exported(true);
    let db = &project.document["services"]["db"];
    let constraints = json!(["node.labels.disk==ssd", "node.labels.zone!=a"]);
    assert_eq!(db["deploy"]["placement"]["constraints"], constraints);
    assert!(db["ports"].is_null() && omits(&project, "service.db.ports.sql.publish"));
    assert!(omits(&project, "service.web.needs"));
}
