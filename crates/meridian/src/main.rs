//! The one binary; see `meridian --help`.

use std::process::ExitCode;

/// A call allocates some two hundred times, which takes a quarter of its time with the C library's
/// allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    kms_os::build_info::set_commit(env!("BUILD_COMMIT"));
    kms_os::build_info::set_base_profile(env!("BUILD_PROFILE"));
    let code = meridian::cli::main();
    let Some(error) = kms_os::say::write_error() else {
        return code;
    };
    kms_os::say_err!(
        "meridian: cannot write to standard output, so the output is incomplete: {error}"
    );
    match code == ExitCode::SUCCESS {
        true => kms_os::verdict::CommandResult::Bad.into(),
        false => code,
    }
}
