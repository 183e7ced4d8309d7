//! The program `mainstay`; everything is in the library.

use std::process::ExitCode;

use mainstay_allocator as _;

fn main() -> ExitCode {
    if let Some(code) = mainstay_targets::transform::run_if_worker() {
        return code;
    }
    #[cfg(debug_assertions)]
    mainstay_server::runtime::tasks::clock_offset::enable();
    mainstay::commands::cli::main()
}
