"""The RDB file of `piccolo redis-server`, and `redis-cli --rdb`."""
