use synod_crypto::ed25519::{SigningKey, to_hex};

use super::*;

fn key(seed: u8) -> String {
    to_hex(&SigningKey::from_seed([seed; 32]).public_key())
}

/// Returns a roster file in which each member takes five lines, starting at line 3.
fn roster_text(members: u8) -> String {
    let member = |n| {
        format!("\n[member.m{n}]\nkey = \"{}\"\npeer = \"h:1{n}\"\nclient = \"h:2{n}\"\n", key(n))
    };
    let client = format!("\n[client.\"a \\\"b\"]\nkey = \"{}\"\naccess = \"read\"\n", key(9));
    format!("cluster = \"c\"\n{}{client}", (1..=members).map(member).collect::<String>())
}

fn parse(text: &str) -> Result<RosterFile, RosterFileError> {
    RosterFile::parse(Path::new("r.toml"), text)
}

#[test]
fn roster_round_trips() {
    let text = roster_text(4).replace("h:21\"\n", "h:21\"\noperator = \"North\"\n");
    assert_eq!(write_roster(&parse(&text).unwrap().epochs().unwrap()), text);
}

#[test]
fn three_members_parse_but_are_too_few_for_pbft() {
    let file = parse(&roster_text(3)).unwrap();
    assert_eq!(file.members().len(), 3);
    let error = file.epochs().unwrap_err().to_string();
    assert!(error.starts_with("r.toml: PBFT needs 4 to 16 members, not 3"), "{error}");
}

#[test]
fn reports_errors_with_line_numbers() {
    let identity_point = format!("01{}", "0".repeat(62));
    for (from, to, expected) in [
        (&*key(2), &*identity_point, "9: `key` of [member.m2] is weak"),
        (&key(2), "abc", "9: `key` of [member.m2] must be 64 hexadecimal digits"),
        (&key(2), &key(1), "9: `key` of [member.m2] is the same as that of [member.m1]"),
        ("\"h:12\"", "\"http://h:12\"", "10: `peer` of [member.m2] must be HOST:PORT"),
        ("\"h:12\"", "12", "10: `peer` of [member.m2] must be one line of text"),
        ("peer = \"h:12\"", "", "8: `peer` of [member.m2] is missing"),
        ("peer = \"h:12\"", "pear = 1", "10: `pear` of [member.m2] is unknown"),
        ("\"read\"", "\"all\"", "25: `access` of [client.a \"b] must be"),
        ("\"c\"\n", "\"c\"\nhandovers = [\"AA\"]\n", "2: `handovers` of the roster is damaged"),
        ("[member.m2]", "[member.m2", "8: invalid TOML"),
    ] {
        let error = parse(&roster_text(4).replace(from, to)).unwrap_err().to_string();
        assert!(error.starts_with(&format!("r.toml:{expected}")), "{error}");
    }
    assert!(
        parse(&roster_text(0)).unwrap_err().to_string().contains("add a table `[member.NAME]`")
    );
}

#[test]
fn reports_duplicate_address() {
    let find_duplicate =
        |text: &str| duplicate_address(&parse(text).unwrap().epochs().unwrap().first().roster);
    assert_eq!(find_duplicate(&roster_text(4)), None);
    for (from, expected) in [
        ("h:12", "peer address of m1 and the peer address of m2"),
        ("h:21", "peer address of m1 and the client address of m1"),
    ] {
        let problem = find_duplicate(&roster_text(4).replace(from, "H:11")).unwrap();
        assert!(problem.contains(expected), "{problem}");
    }
}
