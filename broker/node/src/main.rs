//! `raftlined`, Raftline's broker.

fn main() -> std::process::ExitCode {
    raftline_broker::allocator::keep_large_buffers();
    raftline_broker::run(std::env::args_os())
}
