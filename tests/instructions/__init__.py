"""Instruction counts of the shard."""
