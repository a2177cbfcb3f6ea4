//! The `tollgate` binary.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match daemon::cli::run_as(daemon_commit::version!()) {
        Ok(code) => code,
        Err(error) => {
            eprintln!(
                "tollgate: {}",
                proto::printable::lines(&proto::grant::without_tokens(&format!("{error:#}")))
            );
            ExitCode::from(1)
        }
    }
}
