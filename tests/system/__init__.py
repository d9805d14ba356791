"""Tests of the programs as real processes."""
