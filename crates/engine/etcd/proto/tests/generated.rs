//! Checks that the committed code matches the proto files.

use std::path::Path;
use std::{env, fs};

use protox::prost::Message;
use protox::prost_reflect::prost_types::FileDescriptorSet;
use protox::prost_reflect::prost_types::field_descriptor_proto::Type;

#[test]
fn generated_code_is_up_to_date() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let generated = tempfile::tempdir().unwrap();
    generate(&root.join("proto"), generated.path());
    for entry in fs::read_dir(generated.path()).unwrap() {
        let file = entry.unwrap().path();
        let committed = root.join("src/generated").join(file.file_name().unwrap());
        let generated = fs::read(&file).unwrap();
        if env::var_os("SYNOD_REWRITE").is_some() {
            fs::write(&committed, generated).unwrap();
        } else {
            let is_same = fs::read(&committed).is_ok_and(|old| old == generated);
            assert!(is_same, "{} is stale; run this with SYNOD_REWRITE=1", committed.display());
        }
    }
}

fn generate(protos: &Path, out: &Path) {
    let files = ["auth", "election", "health", "lock", "mvcc", "rpc"];
    let files = files.map(|name| format!("{name}.proto"));
    let descriptors = protox::compile(files, [protos]).unwrap();
    fs::write(
        out.join("descriptors.bin"),
        runtime_descriptors(descriptors.clone()).encode_to_vec(),
    )
    .unwrap();
    tonic_prost_build::configure()
        .bytes(".")
        // `synod-etcd` routes by path, and needs no generated servers.
        .build_server(false)
        .build_transport(false)
        .out_dir(out)
        .compile_fds(descriptors)
        .unwrap();
}

/// Strips the descriptors' comments, and declares `WatchResponse.events` as messages for the JSON
/// API. The proto file declares them as bytes, so that watchers can share an encoded event.
fn runtime_descriptors(mut descriptors: FileDescriptorSet) -> FileDescriptorSet {
    descriptors.file.iter_mut().for_each(|file| file.source_code_info = None);
    let messages = descriptors.file.iter_mut().flat_map(|file| &mut file.message_type);
    let responses = messages.filter(|message| message.name() == "WatchResponse");
    let mut fields = responses.flat_map(|message| &mut message.field);
    let events = fields.find(|field| field.name() == "events").expect("a watch has events");
    events.set_type(Type::Message);
    events.type_name = Some(".mvccpb.Event".into());
    descriptors
}
