//! The `ottla` program. Its code is in the library, which compiles while the broker does.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    ottla_cli::run()
}
