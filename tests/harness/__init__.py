"""What the Python tests and benchmarks share. Needs only the standard library."""
