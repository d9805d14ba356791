"""Benchmarks of Piccolo as it is deployed: three hosts with disks, and a delay between hosts."""
