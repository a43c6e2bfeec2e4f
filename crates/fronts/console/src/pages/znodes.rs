//! The page that browses ZooKeeper's tree. It reads no session record.

use askama::Template;
use synod_base::hex;
use synod_znode::{AclEntry, Identity, NodeKind, NodeRecord, Permissions, Znode, keys, path};

use crate::console::Console;
use crate::display::{Count, LocalTime, Quantity};
use crate::error::PageError;
use crate::frame::{PageFrame, PageResult, render};
use crate::link::PageUrl;
use crate::mask;
use crate::znode_tree::ZnodeTree;

const PAGE_SIZE: usize = 100;
const HEX_BYTES_MAX: usize = 1024;
const HEX_LINE_BYTES: usize = 16;

#[derive(Template)]
#[template(path = "znodes.html")]
struct ZnodesPage {
    frame: PageFrame,
    /// The names from the root down to the node.
    breadcrumbs: Vec<(String, PageUrl)>,
    children: Vec<(String, PageUrl)>,
    more: Option<PageUrl>,
    /// `None` if the node does not exist. The breadcrumbs still lead to its ancestors.
    node: Option<ZnodeDetails>,
}

struct ZnodeDetails {
    child_count: Count,
    size: Quantity,
    data: Option<String>,
    stat: Vec<(&'static str, String)>,
    /// Each identity with its permissions.
    acl: Vec<(String, String)>,
}

pub(super) async fn show(console: Console, frame: PageFrame) -> PageResult {
    if frame.store_error.is_some() {
        frame.require_running_app()?;
    }
    let tree = ZnodeTree::find(&console).await.ok_or_else(|| {
        PageError::not_found("The store has no ZooKeeper tree. The first client creates it.")
    })?;
    let path = frame.param("path").unwrap_or(path::ROOT);
    if !path::is_valid(path) {
        return Err(PageError::bad_request(format!("`{path}` is not the path of a node.")));
    }
    let (record, counters, (names, has_more)) = tokio::try_join!(
        tree.get(keys::node(path)),
        tree.get(keys::children(path)),
        tree.children(path, frame.param("after"), PAGE_SIZE),
    )?;
    let record = record.as_ref().and_then(|kv| NodeRecord::decode(&kv.value));
    let node = record.map(|record| Znode::new(record, counters.as_ref().map(|kv| &*kv.value)));
    let link = |path: &str| {
        let name = path.rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or("root");
        (name.to_owned(), frame.link("/znodes").with("path", path))
    };
    let mut breadcrumbs: Vec<_> =
        [path].into_iter().chain(path::ancestors(path)).map(link).collect();
    breadcrumbs.reverse();
    let children = names.iter().map(|name| link(&path::join(path, name))).collect();
    let more = names.last().filter(|_| has_more).map(|last| frame.url().with("after", last));
    let node = node.as_ref().map(ZnodeDetails::new);
    render(&ZnodesPage { frame, breadcrumbs, children, more, node })
}

impl ZnodeDetails {
    fn new(node: &Znode<'_>) -> Self {
        let (stat, NodeRecord { kind, acl, data, .. }) = (node.stat(), node.record);
        let time = |at_ms| match at_ms {
            0 => "–".to_owned(),
            _ => LocalTime::from_ms(at_ms).zoned().strftime("%Y-%m-%d %H:%M:%S").to_string(),
        };
        Self {
            child_count: Count(stat.num_children.try_into().unwrap_or(0)),
            size: Quantity::bytes(data.map_or(0, |data| data.len() as u64)),
            data: data.filter(|data| !data.is_empty()).map(format_data),
            stat: vec![
                ("kind", format_kind(kind)),
                ("ctime", time(stat.ctime_ms)),
                ("mtime", time(stat.mtime_ms)),
                ("czxid", format!("{:#x}", stat.czxid.get())),
                ("mzxid", format!("{:#x}", stat.mzxid.get())),
                ("pzxid", format!("{:#x}", stat.pzxid.get())),
                ("version", stat.version.to_string()),
                ("cversion", stat.cversion.to_string()),
                ("aversion", stat.aversion.to_string()),
            ],
            acl: acl.entries().iter().map(format_acl_entry).collect(),
        }
    }
}

fn format_kind(kind: NodeKind) -> String {
    match kind {
        NodeKind::Container => "container".into(),
        NodeKind::Ephemeral(session) => format!("ephemeral, of session {:#x}", session.get()),
        NodeKind::Persistent => "persistent".into(),
        NodeKind::Ttl(ttl_ms) => format!("persistent, with a TTL of {ttl_ms} ms"),
    }
}

/// Formats text like other stored values, and binary data as hexadecimal digits.
fn format_data(data: &[u8]) -> String {
    let is_text = str::from_utf8(data).is_ok() && !data.contains(&0);
    if is_text || mask::may_contain_environment(data) {
        return mask::pretty(data);
    }
    let (shown, rest) = data.split_at(data.len().min(HEX_BYTES_MAX));
    let format_line = |line: &[u8]| line.chunks(2).map(hex).collect::<Vec<_>>().join(" ");
    let mut lines: Vec<_> = shown.chunks(HEX_LINE_BYTES).map(format_line).collect();
    lines.extend((!rest.is_empty()).then(|| format!("… and {} more bytes", rest.len())));
    lines.join("\n")
}

/// Masks a digest, because a weak password can be found from it.
fn format_acl_entry(entry: &AclEntry) -> (String, String) {
    let Identity { scheme, id } = &entry.identity;
    let identity = match &**scheme {
        "digest" => format!("digest:{}:x", id.split_once(':').map_or("", |(user, _)| user)),
        _ => format!("{scheme}:{id}"),
    };
    let names = [
        (Permissions::CREATE, "create"),
        (Permissions::DELETE, "delete"),
        (Permissions::READ, "read"),
        (Permissions::WRITE, "write"),
        (Permissions::ADMIN, "admin"),
    ];
    let granted = names.iter().filter(|(bit, _)| entry.permissions.0 & bit.0 != 0);
    (identity, granted.map(|(_, name)| *name).collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_text_as_text_and_other_data_as_hex() {
        assert_eq!(format_data("grüß\ndich".as_bytes()), "grüß\ndich");
        assert_eq!(format_data(b"\xff\x00\x01"), "ff00 01");
        let long = format_data(&[0; HEX_BYTES_MAX + 5]);
        assert_eq!(long.lines().nth(HEX_BYTES_MAX / HEX_LINE_BYTES), Some("… and 5 more bytes"));
    }

    #[test]
    fn hides_environments_also_in_binary_data() {
        assert!(!format_data(br#"{"env":{"KEY":"secret"}}"#).contains("secret"));
        assert_eq!(format_data(b"\xff{\"env\":{\"A\":\"b\"}}"), "18 bytes that are not shown");
    }

    #[test]
    fn masks_digests() {
        for (scheme, id, expected) in
            [("digest", "ann:c2VjcmV0", "digest:ann:x"), ("ip", "::1", "ip:::1")]
        {
            let entry =
                AclEntry { permissions: Permissions(17), identity: Identity::new(scheme, id) };
            assert_eq!(format_acl_entry(&entry), (expected.into(), "read admin".into()));
        }
    }
}
