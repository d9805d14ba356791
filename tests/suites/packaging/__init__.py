"""Installation methods, systemd units and container files."""
