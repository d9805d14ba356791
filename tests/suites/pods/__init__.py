"""Nodes with --stateful-set, under a stand-in for Kubernetes."""
