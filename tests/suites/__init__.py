"""Tests of the programs as real processes, in Python. Those in Rust are in tests/system."""
