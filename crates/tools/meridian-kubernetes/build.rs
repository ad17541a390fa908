//! Compiles the protocol without protoc.

use std::{error::Error, path::Path};

const PROTO: &str = "kubernetes/v2/kms.proto";

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new("../../../proto");
    let proto = root.join(PROTO);
    println!("cargo:rerun-if-changed={}", proto.display());
    let descriptors = protox::compile([proto], [root])?;
    tonic_prost_build::configure()
        .build_client(false)
        .compile_fds(descriptors)?;
    Ok(())
}
