//! The program `mainstay`; everything is in the library.

use std::process::ExitCode;

/// A login allocates on five kinds of threads and most of it stays as long as the connection. glibc gives nearly each
/// thread an arena that keeps what is freed in between: 1.7 to 2.2 KiB an idle connection, from run to run. jemalloc
/// parts sizes from each other and gives back what it does not use.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    #[cfg(debug_assertions)]
    mainstay::runtime::tasks::clock_offset::enable();
    mainstay::commands::cli::main()
}
