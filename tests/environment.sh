# shellcheck shell=bash disable=SC2034
# Where tests/setup puts tools and tests/run finds them. Sourced in the repository's root.

readonly CARGO_DENY_VERSION=0.19.0
readonly CARGO_DENY_CHECKS=(licenses bans sources)

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export PICCOLO_PYTHON=$target/python/bin/python3
export PICCOLO_NODE_MODULES=$target/node/node_modules
export PICCOLO_VALKEY=${PICCOLO_VALKEY:-$target/tools/valkey/bin/valkey-server}
export PICCOLO_REDIS_8=${PICCOLO_REDIS_8:-$target/tools/redis8/bin/redis-server}
export PICCOLO_REDIS_7_4=${PICCOLO_REDIS_7_4:-$target/tools/redis-7.4/bin/redis-server}
export PICCOLO_VALKEY_9_0=${PICCOLO_VALKEY_9_0:-$target/tools/valkey-9.0/bin/valkey-server}
export PICCOLO_WEED=${PICCOLO_WEED:-$target/tools/seaweedfs/bin/weed}
export PATH=$target/tools/bin:$PATH:${CARGO_HOME:-$HOME/.cargo}/bin:/usr/sbin:/sbin

# Prints everything that the result of cargo-deny depends on. cargo-deny takes minutes to build, so
# it runs only when this differs from tests/supply.txt, the inputs that it last accepted.
supply_inputs() {
  echo "cargo-deny $CARGO_DENY_VERSION: ${CARGO_DENY_CHECKS[*]}"
  git ls-files -z -- Cargo.lock deny.toml '*Cargo.toml' ':!tests/fuzz' ':!deploy' |
    xargs -0 sha256sum
}
