//! The one binary; see `meridian --help`.

use std::process::ExitCode;

/// A call allocates some two hundred times, which takes a quarter of its time with the C library's
/// allocator (docs/reference/performance.md).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    meridian::cli::main()
}
