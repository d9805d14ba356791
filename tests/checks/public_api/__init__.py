"""Compares the public items of the library crates with those of the releases."""
