//! Compiles the admin protocol without protoc.

use std::{error::Error, path::Path};

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new("../../../proto");
    let proto = root.join("kms/admin/v1/admin.proto");
    println!("cargo:rerun-if-changed={}", proto.display());
    tonic_prost_build::configure().compile_fds(protox::compile([proto], [root])?)?;
    Ok(())
}
