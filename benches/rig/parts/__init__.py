"""The parts of `benches/run`. Each is a function from a `Bench` to its tables."""
