"""Benchmarks, run by `tests/bench/run`. A missed goal is printed and never fails."""
