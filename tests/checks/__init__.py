"""Checks of the source code, and of the tests themselves."""
