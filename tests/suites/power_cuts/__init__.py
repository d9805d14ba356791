"""Power cuts, full disks and lost disks, on real nodes and file systems."""
