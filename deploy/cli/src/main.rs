//! The `ottla` program. Its code is in the library, which compiles while the broker does.

fn main() -> std::process::ExitCode {
    ottla_cli::run()
}
