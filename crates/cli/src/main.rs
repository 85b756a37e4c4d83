//! The `millpond` binary. Its code is a library, because Cargo compiles a library while its dependencies are still being
//! optimised, and a binary only after them.

/// Requests allocate on one thread and free on another, which glibc's allocator is slow at.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    millpond::main()
}
