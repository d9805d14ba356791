"""Python tests and tools. Run them from the repository root: `python3 -m tests.FOLDER.NAME`."""
