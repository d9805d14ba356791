"""JSON documents and Bloom filters on real clusters."""
