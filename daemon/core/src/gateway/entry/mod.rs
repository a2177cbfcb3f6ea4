//! The ways in besides a single message over Streamable HTTP: lines, HTTP+SSE, batches and the
//! admin API. Each hands its messages to the same stages.

pub mod batch;
pub mod lines;
pub mod once;
pub mod one_stream;
pub mod sse;
