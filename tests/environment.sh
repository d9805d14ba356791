# shellcheck shell=bash disable=SC2034
# Where tests/setup puts tools and tests/run finds them. Sourced in the repository's root.

readonly CARGO_DENY_VERSION=0.20.2

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export PICCOLO_PYTHON=$target/python/bin/python3
export PICCOLO_NODE_MODULES=$target/node/node_modules
export PATH=$target/tools/bin:$PATH:${CARGO_HOME:-$HOME/.cargo}/bin:/usr/sbin:/sbin
