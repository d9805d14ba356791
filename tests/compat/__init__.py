"""Third-party clients, applications and test suites against Piccolo."""
