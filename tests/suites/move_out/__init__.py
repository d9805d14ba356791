"""`piccolo import --follow` with a Piccolo as its source."""
