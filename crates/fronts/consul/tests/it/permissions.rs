//! Checks for every endpoint that the listed permissions are sufficient, and that each is necessary.

use std::collections::BTreeMap;

use crate::acl::{ROOT, call, ok, start, token_with_rules};

/// `permissions | request`. The later rows use what the earlier ones create. A read also lists a
/// text that only a permitted response contains.
const ENDPOINTS: &str = r#"
key:write:a/b                     | PUT kv/a/b value
key:read:a/b                      | GET kv/a/b?raw | value
key:read:a/b                      | GET kv/a?recurse | a/b
key:read:a/b                      | GET kv/?keys&separator=/ | a/
key:read:a/b                      | PUT txn [{"KV":{"Verb":"get-tree","Key":"a"}}] | a/b
key:read:a/b key:write:c          | PUT txn [{"KV":{"Verb":"get","Key":"a/b"}},{"KV":{"Verb":"cas","Key":"c"}}]
key:read:d                        | PUT txn [{"KV":{"Verb":"check-not-exists","Key":"d"}}]
session:write:node1               | PUT session/create {"Name":"mine"}
session:read:node1                | GET session/list | mine
session:read:node1                | GET session/node/node1 | mine
session:read:node1                | GET session/info/$ID | mine
key:write:c                       | PUT kv/c?acquire=$ID
key:write:c                       | PUT kv/c?release=$ID
session:write:node1               | PUT session/renew/$ID
session:write:node1               | PUT session/destroy/$ID
key:write:c                       | DELETE kv/c?cas=1
key:write:c                       | DELETE kv/c
key_prefix:write:a/ key:write:a/z | DELETE kv/a/?recurse
key_prefix:write:a/ key:write:a/z | PUT txn [{"KV":{"Verb":"delete-tree","Key":"a/"}}]

node:write:far service:write:old  | PUT catalog/register {"Node":"far","Address":"192.0.2.1","Service":{"ID":"i","Service":"old"}}
service:write:old service:write:web | PUT catalog/register {"Node":"far","SkipNodeUpdate":true,"Service":{"ID":"i","Service":"web"}}
node:write:far                    | PUT catalog/register {"Node":"FAR","Address":"192.0.2.2"}
node:write:far                    | PUT catalog/register {"Node":"far","SkipNodeUpdate":true,"Check":{"Name":"disk"}}
node:write:far service:write:web  | PUT catalog/register {"Node":"far","SkipNodeUpdate":true,"Check":{"Name":"disk","ServiceID":"i"}}
node:read:far                     | GET catalog/nodes | 192.0.2.2
service:read:web                  | GET catalog/services | web
node:read:far service:read:web    | GET catalog/service/web | web
node:read:far service:read:web    | GET catalog/node/far | web
node:read:far service:read:web    | GET catalog/node-services/far | web
node:read:far service:read:web    | GET health/service/WEB | web
node:read:far service:read:web    | GET health/checks/web | web
node:read:far service:read:web    | GET health/node/far | web
node:read:far service:read:web    | GET health/state/any | web
service:write:web                 | PUT catalog/deregister {"Node":"far","CheckID":"disk"}
service:write:web                 | PUT catalog/deregister {"Node":"far","ServiceID":"i"}
node:write:far                    | PUT catalog/deregister {"Node":"far"}

agent:read:node1                  | GET agent/self | node1
service:write:old                 | PUT agent/service/register {"ID":"i","Name":"old"}
service:write:old service:write:web | PUT agent/service/register {"ID":"i","Name":"web"}
node:write:node1                  | PUT agent/check/register {"Name":"disk","TTL":"1h"}
node:read:node1                   | GET agent/checks | disk
node:write:node1 service:write:web | PUT agent/check/register {"Name":"disk","TTL":"1h","ServiceID":"i"}
service:write:web                 | PUT agent/check/fail/disk
service:write:web                 | PUT agent/check/update/disk {"Status":"passing"}
service:read:web                  | GET agent/services | web
service:read:web                  | GET agent/service/i | Weights
service:read:web                  | GET agent/checks | disk
service:read:web                  | GET agent/health/service/id/i | disk
service:read:web                  | GET agent/health/service/name/web | disk
node:write:node1 service:read:web | PUT agent/check/register {"Name":"alias","AliasService":"i"}
service:write:web                 | PUT agent/service/maintenance/i?enable=true
node:write:node1                  | PUT agent/maintenance?enable=true
service:write:web                 | PUT agent/check/deregister/disk
service:write:web                 | PUT agent/service/deregister/i
node:read:node1                   | GET agent/members | node1

acl:write:                        | PUT acl/policy {"Name":"mine"}
acl:write:                        | PUT acl/policy/$ID {"Name":"mine"}
acl:read:                         | GET acl/policy/$ID | mine
acl:read:                         | GET acl/policy/name/mine | mine
acl:read:                         | GET acl/policies | mine
acl:write:                        | DELETE acl/policy/$ID
acl:write:                        | PUT acl/token {"Description":"mine"}
acl:read:                         | GET acl/token/$ID | mine
acl:read:                         | GET acl/tokens | mine
acl:write:                        | PUT acl/token/$ID/clone
acl:write:                        | PUT acl/token/$ID {}
acl:write:                        | DELETE acl/token/$ID
"#;

/// Returns the rule for `resource:level:name`, or for the next lower level.
fn rule(permission: &str, lowered: bool) -> String {
    let [resource, level, name] = permission.split(':').collect::<Vec<_>>()[..] else {
        panic!("{permission}")
    };
    let level = match (lowered, level) {
        (false, _) => level,
        (true, "write") => "read",
        (true, _) => "deny",
    };
    match name {
        "" => format!("{resource} = {level:?}\n"),
        _ => format!("{resource} {name:?} {{ policy = {level:?} }}\n"),
    }
}

#[tokio::test]
async fn each_endpoint_needs_exactly_its_permissions() {
    let fixture = start().await;
    let mut tokens = BTreeMap::new();
    let mut id = String::new();
    // The agent lists itself shortly after it starts.
    while ok(&fixture, ROOT, "GET agent/members").await[0].is_null() {}
    for row in ENDPOINTS.lines().filter(|row| !row.is_empty()) {
        let columns: Vec<_> = row.split(" | ").collect();
        let (request, marker) = (columns[1].replace("$ID", &id), columns.get(2));
        let permissions = || columns[0].split_whitespace();
        assert_eq!(call(&fixture, "unknown", &request).await.body, "ACL not found", "{row}");
        for lowered in permissions().map(Some).chain([None]) {
            let rules: String = permissions().map(|it| rule(it, lowered == Some(it))).collect();
            if !tokens.contains_key(&rules) {
                let token = token_with_rules(&fixture, &format!("p{}", tokens.len()), &rules).await;
                tokens.insert(rules.clone(), token);
            }
            let reply = call(&fixture, &tokens[&rules].secret, &request).await;
            let hidden = marker.is_some_and(|marker| !reply.body.contains(marker));
            let as_expected = match (lowered, reply.status) {
                (None, status) => status == 200 && !hidden,
                (_, 403 | 409) => reply.body.contains("Permission denied"),
                (_, status) => matches!(status, 200 | 404) && hidden,
            };
            assert!(as_expected, "{row}\nwithout {lowered:?}: {reply:?}");
            let json: serde_json::Value = serde_json::from_str(&reply.body).unwrap_or_default();
            id = json["AccessorID"].as_str().or(json["ID"].as_str()).map_or(id, Into::into);
        }
    }
}
