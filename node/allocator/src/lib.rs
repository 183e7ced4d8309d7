//! A crate of its own, because the allocator's entry points are compiled where it is declared, and `mainstay` is not optimized.

/// A login allocates on five kinds of threads and most of it stays as long as the connection. glibc gives nearly each
/// thread an arena that keeps what is freed in between: 1.7 to 2.2 KiB an idle connection, from run to run. jemalloc
/// parts sizes from each other and gives back what it does not use.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
