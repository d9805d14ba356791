"""The examples of the user guide."""
