"""The generator of docs/performance.md and of the table in the README."""
