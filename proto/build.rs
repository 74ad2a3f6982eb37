//! Compiles the `.proto` files without a system `protoc`.
use std::{env, error::Error, fs, path::PathBuf};

const FILES: [&str; 10] = [
    "dm/cluster.proto",
    "dm/cutover.proto",
    "dm/diff.proto",
    "dm/dmmaster.proto",
    "dm/dmworker.proto",
    "dm/overview.proto",
    "dmworker.proto",
    "raft.proto",
    "peer.proto",
    "etcd.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    println!("cargo:rerun-if-changed=build.rs");
    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_imports(true).open_files(FILES)?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("descriptors.bin"), compiler.encode_file_descriptor_set())?;
    // Ordered maps make the encoding deterministic, which the replicated log relies on.
    tonic_prost_build::configure().btree_map(".").compile_fds(compiler.file_descriptor_set())?;
    Ok(())
}
