//! The `pilothouse` command. The logic is in the crate `cli`.

fn main() -> std::process::ExitCode {
    cli::main()
}
