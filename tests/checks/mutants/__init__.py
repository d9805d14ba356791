"""Mutation testing: plants faults in a copy of the sources, and fails if no test notices."""
