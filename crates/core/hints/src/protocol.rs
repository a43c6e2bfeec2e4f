//! Detects non-HTTP ports that are not declared as `tcp`.

use synod_spec::{Port, Protocol, Service};

/// Schemes whose servers also have an HTTP port, which may be the only one in use.
const ALSO_HTTP: [&str; 2] = ["bolt", "clickhouse"];

/// Warns if a service gets an `http://` URL that its clients cannot use.
pub(crate) fn protocol_hint(service: &Service) -> Option<String> {
    if service.ports.iter().any(|port| port.protocol == Protocol::Tcp) {
        return None;
    }
    let tcp_scheme =
        |port: &Port| service.infer_scheme(port).filter(|scheme| !ALSO_HTTP.contains(scheme));
    let (port, scheme) = service.ports.iter().find_map(|port| Some((port, tcp_scheme(port)?)))?;
    let (name, port_name) = (&service.name, &port.name);
    let number = port.number.map_or("\"auto\"".to_owned(), |number| number.to_string());
    Some(format!(
        "service {name} does not speak http: with `ports.{port_name} = {{ port = {number}, proto \
         = \"tcp\" }}` its URL begins with {scheme}://, as its clients expect"
    ))
}

#[cfg(test)]
mod tests {
    use crate::tests::hints_for;

    #[test]
    fn suggests_tcp_for_database_ports() {
        let check = |lines: &str, expected: Option<&str>| {
            let mut hints = hints_for(lines);
            hints.retain(|hint| hint.contains("does not speak http"));
            assert_eq!(hints.len(), usize::from(expected.is_some()), "{lines}: {hints:?}");
            assert!(hints.iter().all(|hint| hint.contains(expected.unwrap())), "{hints:?}");
        };
        check("run = 'redis-server'\nports = { main = 6379 }", Some("main = { port = 6379, proto"));
        check("run = 'postgres -D x'\nports.sql = 'auto'", Some("begins with postgresql://"));
        check("run = './start'\nports.mqtt = 'auto'", Some("begins with mqtt://"));
        check("run = 'redis-server'\nports.main.proto = 'tcp'", None);
        check("run = 'rabbitmq-server'\nports = { amqp.proto = 'tcp', admin = 'auto' }", None);
        check("run = 'clickhouse-server'\nports.http = 'auto'", None);
        check("run = './api'\nports.http = 'auto'", None);
    }
}
