"""The REST API of a real cerializer in front of real nodes."""
