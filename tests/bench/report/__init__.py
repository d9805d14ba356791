"""The generator of docs/reference/performance.md and of the table in the README."""
