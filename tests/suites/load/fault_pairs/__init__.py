"""Random pairs of faults on real processes."""
