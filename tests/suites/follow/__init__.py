"""`piccolo import --follow` and `--verify`, against real Redis and Valkey servers."""
