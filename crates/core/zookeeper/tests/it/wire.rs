//! Golden packets, written from `zookeeper.jute`.

use synod_base::hex;
use synod_zookeeper::ConnectionStatus;

use crate::ensemble::*;

/// Sends a packet's body, and checks the bytes that come back.
#[track_caller]
fn exchange(zk: &mut Ensemble, client: &Client, request: &str, expected: &str) {
    let digits = request.replace(' ', "");
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    let body: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect();
    zk.send_bytes(client, &[&(body.len() as u32).to_be_bytes()[..], &body].concat());
    zk.settle(0);
    assert_eq!(hex(&zk.receive_bytes(client)), expected.replace(' ', ""));
}

#[test]
fn unknown_session_gets_a_response_in_its_clients_version() {
    let mut zk = Ensemble::new();
    let password = format!("00000010 {}", "00".repeat(16));
    for (read_only, length) in [("", "00000024"), ("00", "00000025")] {
        let client = zk.accept(0);
        let request =
            format!("00000000 0000000000000000 00007530 0000000000000007 {password} {read_only}");
        let response =
            format!("{length} 00000000 00000000 0000000000000000 {password} {read_only}");
        exchange(&mut zk, &client, &request, &response);
    }
}

#[test]
fn packets_have_zookeepers_layout() {
    let mut zk = Ensemble::new();
    let client = zk.connect(0);
    for (request, response) in [
        // A ping.
        ("fffffffe 0000000b", "00000010 fffffffe 0000000000000002 00000000"),
        // `exists` of a missing node, with a watch.
        ("00000001 00000003 00000002 2f61 01", "00000010 00000001 0000000000000002 ffffff9b"),
        // `create` with the open ACL. The event comes first.
        (
            "00000002 00000001 00000002 2f61 ffffffff \
             00000001 0000001f 00000005 776f726c64 00000006 616e796f6e65 00000000",
            "0000001e ffffffff 0000000000000003 00000000 00000001 00000003 00000002 2f61 \
             00000016 00000002 0000000000000003 00000000 00000002 2f61",
        ),
        // A multi whose `check` fails.
        (
            "00000003 0000000e 0000000d 00 ffffffff 00000002 2f61 00000005 ffffffff 01 ffffffff",
            "00000026 00000003 0000000000000003 00000000 \
             ffffffff 00 ffffff99 ffffff99 ffffffff 01 ffffffff",
        ),
        // A truncated `getData`.
        ("00000004 00000004 00000009 2f", "00000010 00000004 0000000000000003 fffffffb"),
        // An unknown opcode.
        ("00000005 000003e7", "00000010 00000005 ffffffffffffffff fffffffa"),
    ] {
        exchange(&mut zk, &client, request, response);
    }
    assert_eq!(zk.status(&client), ConnectionStatus::Closed);
}
