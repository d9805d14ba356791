"""Long or hostile workloads against real nodes."""
