//! The `millpond` binary. Its code is a library, because Cargo compiles a library while its dependencies are still being
//! optimised, and a binary only after them.

// Not in the library, because `scripts/build` sets `crt-static` only for the binary.
mod name_service;

/// Requests allocate on one thread and free on another, which glibc's allocator is slow at.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    name_service::use_built_in_sources();
    name_service::use_every_address();
    millpond::main()
}
