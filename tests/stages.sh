# shellcheck shell=bash disable=SC2034,SC2154
# The stages of tests/run, which sets $full, $rotate, $rotation, $target and $scratch. A stage fails
# at its first failing command.
#
# Cargo commands name no package where they can: another selection of packages enables other
# features of the dependencies, and so rebuilds them.

# CI runs one of this many parts. Keep each below 12 CPU minutes on a 2.0 GHz Xeon.
readonly PARTS=13

# Each release that a cluster can be upgraded from, and its commit.
readonly RELEASES=(0.7.0:27d0340c9)

# The default packages and the simulator, which enables no further feature.
readonly TESTED_PACKAGES=(--workspace --exclude piccolo-bench --exclude piccolo-rust-clients)

profile=cases
[ "$full" = no ] || profile=release
export PICCOLO_BIN=$target/$profile/piccolo
export PICCOLO_LOADGEN=$target/$profile/loadgen
export PICCOLO_CERIALIZER=$target/$profile/cerializer
export PICCOLO_RUST_CLIENTS=$target/debug/piccolo-rust-clients
export PICCOLO_TOUR=$target/debug/examples/tour
export PICCOLO_WIDE=1
export CARGO_TERM_COLOR=never
# As in the test profile, so that clippy and rustdoc reuse its build of Luau and of the macros.
export CARGO_PROFILE_DEV_DEBUG=false
# Only --full draws new random cases, so that a change does not fail by chance.
[ "$full" = yes ] || export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-7380}

# need PROGRAM...: a missing tool fails a stage, it never skips one.
need() {
  local program
  for program; do
    type -P "$program" >/dev/null && continue
    echo "$program is missing: run tests/setup (with --full for the long stages)" >&2
    return 1
  done
}

need_root() {
  [ "$(id -u)" -ne 0 ] || return 0
  echo "this stage creates network namespaces or mounts file systems: run it as root" >&2
  return 1
}

# Builds the test programs once, and lists the target, folder and path of each in $scratch/tests.
build_tests() {
  [ ! -f "$scratch/tests" ] || return 0
  need jq
  cargo test --locked "${TESTED_PACKAGES[@]}" --no-run --message-format=json-render-diagnostics |
    jq -r 'select(.executable and .profile.test)
      | [.target.name, (.manifest_path | rtrimstr("/Cargo.toml")), .executable] | @tsv' \
      >"$scratch/tests.partial"
  mv "$scratch/tests.partial" "$scratch/tests"
}

test_program() { grep -m 1 "^$1"$'\t' "$scratch/tests" | cut -f 3; }

# run_test TARGET ARGUMENT... runs a test program that `build_tests` has built. It bypasses cargo,
# whose lock a background stage may hold for minutes, and fails if its filters select no test.
run_test() {
  local folder program
  IFS=$'\t' read -r _ folder program < <(grep -m 1 "^$1"$'\t' "$scratch/tests")
  shift
  [ "$("$program" --list "$@" | grep -c ': test$')" -gt 0 ]
  (cd "$folder" && "$program" "$@")
}

pytest() {
  need "$PICCOLO_PYTHON"
  "$PICCOLO_PYTHON" -m pytest "$@"
}

pytest_with_mounts() {
  need mkfs.ext4 unshare "$PICCOLO_PYTHON"
  need_root
  if [ "$full" = yes ]; then export PICCOLO_FULL=1; fi
  # The mounts end with their namespace, also if the tests are killed.
  unshare --mount "$PICCOLO_PYTHON" -m pytest -rPf "$@"
}

group build

stage test-programs always build "builds the test programs"
stage_test_programs() {
  if grep -qx system <<<"$(selected nodes)"; then cargo build --locked -p piccolo-rust-clients; fi
  build_tests
}

stage programs always build "builds the optimized programs"
stage_programs() {
  cargo build --locked --profile "$profile" --bins --features piccolo-engine/shard-count \
    -p piccolo-engine -p piccolo-loadgen -p piccolo-cerializer
}

group checks

stage format always cpu "rustfmt"
stage_format() { cargo fmt --all --check; }

stage lint always cargo "clippy on every target, and actionlint"
stage_lint() {
  local workspace actionlint=$target/tools/actionlint/bin/actionlint
  need "$actionlint"
  "$actionlint" -shellcheck "$target/python/bin/shellcheck" .github/workflows/*.yml
  # Each of these has a lock file of its own.
  for workspace in tests/fuzz deploy/cargo; do
    cargo metadata --locked --format-version 1 --manifest-path "$workspace/Cargo.toml" >/dev/null
  done
  cargo clippy --locked --workspace --all-targets --features piccolo-engine/shard-count \
    -- -D warnings
}

stage python always cpu "ruff, mypy, the tests of the harness; the mutants still apply"
stage_python() {
  local bin=$target/python/bin
  need "$bin/ruff" "$bin/mypy"
  "$bin/ruff" check
  "$bin/ruff" format --check
  "$bin/mypy"
  pytest tests/harness tests/checks/mutants tests/checks/test_run.py
  python3 -m tests.checks.mutants --check
}

stage javascript always cpu "eslint on all JavaScript, tsc on the web page and the player"
stage_javascript() {
  local bin=$PICCOLO_NODE_MODULES/.bin
  need "$bin/eslint" "$bin/tsc"
  "$bin/eslint" --config tests/eslint.config.js --max-warnings 0 .
  "$bin/tsc" -p engine/src/admin/page
  "$bin/tsc" -p docs/player
}

stage shell always cpu "shellcheck on all shell scripts"
stage_shell() {
  need "$target/python/bin/shellcheck"
  git grep -lzE '^(#!.*[/ ](ba)?sh$|# shellcheck shell=)' -- ':!*.md' |
    xargs -0 "$target/python/bin/shellcheck" --external-sources
}

stage documentation 9 cargo "rustdoc without warnings"
stage_documentation() {
  RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps --document-private-items
}

stage book always cpu "the manual builds with mdBook; its links and its offline search work"
stage_book() {
  local mdbook=$target/tools/mdbook/bin/mdbook
  need "$mdbook" chromium node
  "$mdbook" build --dest-dir "$target/book"
  python3 -m tests.checks.book_links "$target/book"
  NODE_PATH=$PICCOLO_NODE_MODULES node tests/suites/browser/book.js "$target/book"
}

stage player always cpu "the player shows every story in Chromium, without a network"
stage_player() {
  need chromium node
  NODE_PATH=$PICCOLO_NODE_MODULES node tests/suites/browser/player.js
}

stage schema always cpu "the generated Cap'n Proto code is current"
stage_schema() {
  need capnp capnpc-rust
  mkdir "$scratch/schema"
  schema/regenerate.sh "$scratch/schema"
  diff -r schema/src/generated "$scratch/schema"
}

stage supply always cpu "licenses and sources of dependencies"
stage_supply() {
  if [ "$full" = no ] && supply_inputs | cmp -s - tests/supply.txt; then return 0; fi
  PATH=$target/tools/cargo-deny/bin:$PATH
  need cargo-deny
  cargo-deny --locked check "${CARGO_DENY_CHECKS[@]}"
  supply_inputs >tests/supply.txt
  git diff --quiet -- tests/supply.txt || echo "tests/supply.txt has changed: commit it"
}

stage valgrind 10 cpu "memcheck on the store and the script interpreter"
stage_valgrind() {
  need valgrind
  build_tests
  if [ "$full" = yes ]; then export PICCOLO_FULL=1; fi
  tests/checks/valgrind/run "$(test_program piccolo_store)" "$(test_program piccolo_script)"
}

stage macos full cargo "the Rust code of the programs and tests type-checks for macOS on ARM"
stage_macos() {
  PATH=$target/tools/rust-macos/bin:$PATH CARGO_TARGET_DIR=$target/macos \
    tests/checks/macos "${TESTED_PACKAGES[@]}" --all-targets
}

stage portable full alone "\`cargo test\` with the system calls that macOS has too"
stage_portable() {
  # These name programs with the variant for Linux.
  unset PICCOLO_BIN PICCOLO_LOADGEN PICCOLO_CERIALIZER PICCOLO_TOUR PICCOLO_WIDE
  CARGO_TARGET_DIR=$target/portable cargo test --locked --features portable
}

stage mutants full cargo "each planted fault is caught by a test"
stage_mutants() { python3 -m tests.checks.mutants "$target/mutants"; }

group system

readonly DATA_TESTS=(backup:: disk:: export:: import:: migrate:: outage:: released_data:: restart::)

# run_system_tests FILTER... runs the ignored Rust tests of tests/system; with --full, all of them.
run_system_tests() {
  need redis-server redis-cli prometheus chromium node ip openssl tcpdump curl "$PICCOLO_PYTHON"
  need_root
  # `cargo test` has run the others, on unoptimized programs.
  local options=(--ignored)
  # In CI's log, the figures of the passed tests would hide why a test has failed.
  [ "$full" = no ] || options=(--include-ignored --show-output)
  run_test system "${options[@]}" --skip upgrade:: --skip autoscaler:: --skip switches_to_tls \
    --test-threads=4 "$@"
}

stage system 0 nodes "the Rust tests of tests/system, except those of system-data (root)"
stage_system() { run_system_tests "${DATA_TESTS[@]/#/--skip=}"; }

stage system-data 1 nodes "the Rust tests of disks, restarts, backups, import and export (root)"
stage_system_data() { run_system_tests "${DATA_TESTS[@]}"; }

stage rest 5 nodes "tests/suites/rest: the REST API on real nodes"
stage_rest() {
  if [ "$full" = yes ]; then export PICCOLO_FULL=1 PYTEST_ADDOPTS=-s; fi
  pytest tests/suites/rest
}

stage verify 10 nodes "the models of verify, and loadgen's reports in Chromium"
stage_verify() {
  need redis-server chromium node
  pytest tests/suites/loadgen
}

stage local-reads 9 nodes "no stale read at followers or in a cache during faults (root)"
stage_local_reads() {
  need_root
  need cc ip
  if [ "$full" = yes ]; then export PICCOLO_FULL=1; fi
  pytest -s tests/suites/load/test_local_reads.py tests/suites/load/test_cache.py
}

stage guide 9 nodes "tests/suites/guide: the examples of the guide (root)"
stage_guide() {
  need_root
  need "$PICCOLO_REDIS_8" "$PICCOLO_VALKEY"
  pytest tests/suites/guide
}

stage follow 7 nodes "tests/suites/follow: import --follow and --verify from Redis and Valkey"
stage_follow() {
  need redis-server "$PICCOLO_REDIS_8" "$PICCOLO_VALKEY"
  if [ "$full" = yes ]; then
    need_root
    export PICCOLO_FOLLOW_KEYS=1000000 PYTEST_ADDOPTS=-s
  fi
  pytest tests/suites/follow
}

stage move-out 12 nodes "tests/suites/move_out: import --follow from Piccolo, under faults"
stage_move_out() {
  need "$PICCOLO_VALKEY"
  if [ "$full" = yes ]; then export PICCOLO_MOVE_RUNS=100; fi
  pytest -s tests/suites/move_out
}

stage backup-storage 8 nodes "tests/suites/backup_storage: backups in S3, directories and pipes"
stage_backup_storage() {
  need curl openssl "$PICCOLO_WEED"
  pytest tests/suites/backup_storage
}

stage power-cuts 9 nodes "power cuts, full and lost disks on ext4 (root)"
stage_power_cuts() { pytest_with_mounts tests/suites/power_cuts; }

stage administration 10 nodes "SWAPDB, TLS suites, syslog, signals and the entry point (root)"
stage_administration() {
  need openssl setpriv ip
  pytest_with_mounts tests/suites/administration
}

stage rdb-file 8 nodes "saves of dump.rdb: Redis' routines, kills and full disks (root)"
stage_rdb_file() {
  need redis-cli redis-server "$PICCOLO_REDIS_7_4" "$PICCOLO_REDIS_8" "$PICCOLO_VALKEY_9_0" \
    "$PICCOLO_VALKEY"
  pytest_with_mounts tests/suites/rdb_file
}

stage module-types 11 nodes "documents and Bloom filters against models, under faults (root)"
stage_module_types() {
  pytest_with_mounts tests/suites/module_types --ignore tests/suites/module_types/test_upgrade.py
}

stage memory-limit 8 nodes "1 GB of writes and restarts within a cgroup's 256 MiB (root)"
stage_memory_limit() {
  need unshare
  need_root
  local cases=(--nodes 1 --value-bytes 50000 --large-megabytes 8)
  [ "$full" = no ] || cases=()
  python3 -m tests.suites.load.memory_limit "${cases[@]}"
}

# released_program COMMIT prints the path of that release's piccolo, which is built once.
# Its cerializer and loadgen are in the same folder.
released_program() {
  local tree=$target/released/$1
  if [ ! -f "$tree/loadgen" ]; then
    rm -rf "$tree" && mkdir -p "$tree/source" && git archive "$1" | tar -x -C "$tree/source" &&
      CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 \
        cargo build --locked --release --bin piccolo --bin cerializer --bin loadgen \
        --manifest-path "$tree/source/Cargo.toml" --target-dir "$tree/target" &&
      mv "$tree"/target/release/{piccolo,cerializer,loadgen} "$tree/" || return 1
  fi
  echo "$tree/piccolo"
}

stage upgrade full nodes "a rolling upgrade under load from each release (root)"
stage_upgrade() {
  local release
  need_root
  for release in "${RELEASES[@]}"; do
    PICCOLO_RELEASED=$(released_program "${release#*:}")
    export PICCOLO_RELEASED
    run_test system --ignored --nocapture --test-threads=1 upgrade::
    pytest tests/suites/rest -k released
    python3 -m tests.suites.load.transactions --released "$PICCOLO_RELEASED" \
      --kills 0 --outages 0 --joins 0
    python3 -m tests.suites.load.mixed_cluster "$PICCOLO_RELEASED" --local-reads
    python3 -m tests.suites.load.downgrade "$PICCOLO_RELEASED" "${release%:*}"
    pytest_with_mounts tests/suites/module_types/test_upgrade.py
  done
}

stage crashes full nodes "100 nodes killed under load, and 50 outages of a whole cluster"
stage_crashes() {
  PICCOLO_CRASHES=100 run_test system --include-ignored --nocapture crash:: outage::one
  PICCOLO_CRASHES=50 run_test system --include-ignored --nocapture outage::three
}

stage autoscaler full nodes "30 machines are replaced under load, in stores and in a cache"
stage_autoscaler() { PICCOLO_REPLACEMENTS=30 run_test system --ignored --nocapture autoscaler::; }

stage tls-switch full nodes "a cluster goes from clear text to TLS, node by node under load"
stage_tls_switch() { run_test system --ignored --nocapture switches_to_tls; }

stage large-collections full nodes "collections of a million elements through joins and crashes"
stage_large_collections() {
  PICCOLO_ELEMENTS=1000000 run_test system --include-ignored --nocapture collections::troubles \
    collections::field_expiry
}

stage export full nodes "a million keys to Redis and Valkey and back, and the export's memory"
stage_export() {
  PICCOLO_EXPORT_KEYS=1000000 run_test system --include-ignored --nocapture export::
}

stage import full nodes "a million keys from redis-server and from its RDB file"
stage_import() {
  PICCOLO_IMPORT_KEYS=1000000 run_test system --include-ignored --nocapture import::every
}

stage pods 2 nodes "--stateful-set with a stand-in for the API; scaling only with --full"
stage_pods() {
  need openssl
  pytest tests/suites/pods/test_startup.py
  if [ "$full" = yes ]; then pytest tests/suites/pods/test_scaling.py; fi
}

stage crowds full nodes "thousands of idle and slow clients"
stage_crowds() { python3 -m tests.suites.load.crowds; }

stage full-cache full nodes "18 million requests on a cache that evicts"
stage_full_cache() { python3 -m tests.suites.load.full_cache; }

stage full-zones full nodes "six nodes in three zones, 70 % full, lose a node and then a zone"
stage_full_zones() { python3 -m tests.suites.load.full_zones; }

stage fault-pairs full nodes "30 minutes of random pairs of faults under loadgen verify (root)"
stage_fault_pairs() { python3 -m tests.suites.load.fault_pairs; }

stage local-pairs full nodes "10 minutes of such pairs with local reads (root)"
stage_local_pairs() { python3 -m tests.suites.load.fault_pairs --local-reads yes --minutes 10; }

stage restarts full nodes "traffic, time and memory of nodes that return to 1 GB of data"
stage_restarts() {
  python3 -m tests.suites.load.restarts
  python3 -m tests.suites.load.restarts --database 16
}

stage leader-kills full nodes "100 leaders of queues killed under BRPOP load"
stage_leader_kills() { python3 -m tests.suites.load.leader_kills; }

stage transactions full nodes "transactions across slots through 100 kills, 50 outages and joins"
stage_transactions() {
  python3 -m tests.suites.load.transactions --sync always
  python3 -m tests.suites.load.transactions --sync everysec
}

stage elastic-jobs full nodes "BullMQ across slots while three nodes grow to six and back (root)"
stage_elastic_jobs() {
  need_root
  python3 -m tests.suites.load.elastic_jobs
}

stage sentinel-jobs full nodes "job queues with Sentinel addresses while their node is killed"
stage_sentinel_jobs() { python3 -m tests.suites.load.sentinel_jobs; }

stage sentinel-proxy full nodes "Sentinel clients behind a proxy, and a partition (root)"
stage_sentinel_proxy() {
  need_root
  python3 -m tests.suites.load.sentinel_proxy
  python3 -m tests.suites.load.sentinel_proxy --sentinel-port --seconds 10
}

stage three-machines full nodes "the guide's secured cluster, and clients that verify names (root)"
stage_three_machines() {
  need_root
  "$PICCOLO_PYTHON" -m tests.suites.packaging.three_machines
}

stage installing full nodes "cargo install, packed crates, Debian packages and systemd (root)"
stage_installing() {
  need_root
  python3 -m tests.suites.packaging.installing
}

stage packing always cpu "what the release command packs and refuses"
stage_packing() { pytest tests/suites/packaging/test_release.py; }

stage archive full nodes "the x86-64 release archive, also on glibc 2.28"
stage_archive() {
  "$PICCOLO_PYTHON" -m deploy.release --arch x86_64
  python3 -m tests.suites.packaging.archives native x86_64
}

stage aarch64 full nodes "the aarch64 archive under qemu, beside x86-64 nodes (needs Rust's target)"
stage_aarch64() {
  need qemu-aarch64
  "$PICCOLO_PYTHON" -m deploy.release
  python3 -m tests.suites.packaging.archives aarch64
}

stage chart 2 nodes "what the Helm chart renders, and the values that it rejects"
stage_chart() {
  need "$target/tools/helm/bin/helm" promtool
  pytest tests/suites/packaging/test_chart.py
}

stage containers full nodes "the image under Compose and Kubernetes, and the Helm chart (root)"
stage_containers() {
  need_root
  need podman containerd catatonit "$target/tools/kubernetes/bin/kubelet"
  local released
  released=$(released_program "${RELEASES[-1]#*:}")
  python3 -m tests.suites.containers --released "${released%/*}"
}

group compat

# Matches the lines of build_tests whose slow tests start no server.
readonly SANS_IO_TESTS=$'^(piccolo_core|piccolo_store|session)\t|/(ring|tests/sim|loom)\t'

# run_crate_tests FILE runs the programs that FILE lists in the format of build_tests.
run_crate_tests() {
  local name folder program which failed=0
  while IFS=$'\t' read -r -u 3 name folder program; do
    case $name in system | membership | simulated | replicated | operating) continue ;; esac
    # `cargo test` has run the others, except the simulator's. The ring has more seeds here, but
    # its model checker has no seeds.
    case $full:$name:$folder in
      no:model:*) which=--ignored ;;
      yes:* | */ring | */tests/sim) which=--include-ignored ;;
      *) which=--ignored ;;
    esac
    (cd "$folder" && "$program" "$which" --skip canary --quiet) || failed=1
  done 3<"$1"
  return "$failed"
}

stage sans-io 2 cpu "the slow tests of the core, store, ring and parsers, with all seeds"
stage_sans_io() {
  build_tests
  grep -E "$SANS_IO_TESTS" "$scratch/tests" >"$scratch/sans-io"
  run_crate_tests "$scratch/sans-io"
  run_test malformed_input
}

stage crates 6 nodes "the crates' other ignored tests, such as the comparisons with Redis"
stage_crates() {
  need redis-server openssl "$PICCOLO_VALKEY" "$PICCOLO_REDIS_8"
  grep -vE "$SANS_IO_TESTS" "$scratch/tests" >"$scratch/crates"
  run_crate_tests "$scratch/crates"
}

stage more-redis full nodes "600 seeds of scripts and collections beside redis-server"
stage_more_redis() {
  PICCOLO_SEEDS=600 run_test against_redis --include-ignored scripts:: collections::
}

stage redis-suite full nodes "the test suite of Redis 7.0"
stage_redis_suite() { python3 -m tests.compat.redis_suite; }

stage cache-libraries full nodes "cache libraries of Django, Rails and Node on a full store"
stage_cache_libraries() { python3 -m tests.compat.cache_libraries; }

stage applications full nodes "suites and examples of locks, rate limiters and queues"
stage_applications() { python3 -m tests.compat.applications; }

stage messaging full nodes "suites and examples of job queues, Pub/Sub and client-side caching"
stage_messaging() { python3 -m tests.compat.messaging; }

stage database-zero full nodes "applications that are written for a single Redis, in database 0"
stage_database_zero() { python3 -m tests.compat.database_zero; }

stage tls-clients full nodes "Redis clients, Sidekiq, curl and Prometheus over TLS"
stage_tls_clients() { python3 -m tests.compat.tls_clients; }

group sim

# Every simulation runs in the test profile, because the core's invariants are debug assertions.
readonly SIMULATOR=(--locked --profile test --config tests/sim/optimized.toml
  "${TESTED_PACKAGES[@]}")

# Selecting any test enables the features of the dev-dependencies, so that the suites share this
# build of the core.
build_simulator() {
  cargo build "${SIMULATOR[@]}" --features few-slots --bin sim --bin scenario --test tidy
}

# run_suites SUITE... runs their tests. That is too much work for one part, so with --rotate it
# runs every second test, and the rotation selects which half.
run_suites() {
  local tests=(cargo test "${SIMULATOR[@]}" --features few-slots --no-fail-fast "${@/#/--test=}")
  local half=()
  if [ "$rotate" = yes ]; then
    "${tests[@]}" -- --list >"$scratch/$1.tests"
    mapfile -t half < <(sed -n 's/: test$//p' "$scratch/$1.tests" |
      awk -v half=$((rotation / PARTS % 2)) 'NR % 2 == half')
  fi
  "${tests[@]}" -- --include-ignored --exact "${half[@]}"
}

stage simulator always cargo "random faults in simulated clusters; the tour is current"
stage_simulator() {
  build_simulator
  PICCOLO_SCENARIO=$target/debug/scenario python3 -m tests.tour check
  PICCOLO_SCENARIO=$target/debug/scenario python3 -m unittest tests.tour.test_tools
  # These six fail unless they reach every path. The first three include local reads.
  "$target/debug/sim" slots --seeds 16
  "$target/debug/sim" messaging --seeds 16
  "$target/debug/sim" transactions --seeds 16
  "$target/debug/sim" cache --seeds 16
  "$target/debug/sim" administration --seeds 16
  "$target/debug/sim" autoscaler --seeds 20
  "$target/debug/sim" capacity --seeds 3
  "$target/debug/sim" capacity --local-reads --seeds 1 --from 2
  "$target/debug/sim" pairs --sample 24 --rotation "$rotation"
  "$target/debug/sim" pairs --local-reads --sample 4 --rotation "$rotation"
}

stage sim-replicated 3 cargo "the simulator's suites replicated and simulated, with 256 slots"
stage_sim_replicated() { run_suites replicated simulated; }

stage sim-operating 4 cargo "the simulator's suites operating and membership, with 256 slots"
stage_sim_operating() { run_suites operating membership; }

stage assertions 7 nodes "real and simulated clusters with all slots and debug assertions"
stage_assertions() {
  unset PICCOLO_WIDE
  PICCOLO_BIN=$target/debug/piccolo run_test system --ignored --test-threads=1 \
    acceptance:: messaging:: native_pubsub::
  run_test simulated --ignored three_nodes_form_a_cluster_and_serve_all
  run_test replicated --ignored a_command_without_a_leader_is_refused_after_the_leader_wait
}

stage bug-traces 12 cargo "the player's traces with bugs are current"
stage_bug_traces() { python3 -m tests.tour check --bugs; }

stage exercises full cargo "each scenario of the tour fails under its chapter's mutant"
stage_exercises() { python3 -m tests.tour exercise all; }

stage model full cargo "every state of the larger models of a slot group"
stage_model() {
  # Not --release, so that debug assertions take part.
  PICCOLO_FULL=1 CARGO_PROFILE_TEST_OPT_LEVEL=3 \
    cargo test --locked -p piccolo-ring --test model -- --include-ignored --nocapture
}

stage seeds full cargo "the simulator's tests with all slots and 128 seeds (PICCOLO_SEEDS)"
stage_seeds() {
  local seeds=${PICCOLO_SEEDS:-128}
  local tests=(cargo test "${SIMULATOR[@]}")
  export PICCOLO_FULL=1
  PICCOLO_SEEDS=$seeds "${tests[@]}" --test membership --test simulated -- --include-ignored
  # A seed with three replicas of every slot takes minutes.
  PICCOLO_SEEDS=$(((seeds + 15) / 16)) "${tests[@]}" --test replicated -- --include-ignored
}

# simulate SCENARIO SEEDS [FLAG...]
simulate() {
  build_simulator
  "$target/debug/sim" "$1" --seeds "${PICCOLO_SEEDS:-$2}" "${@:3}"
}

stage linearizability full cargo "10,000 random clusters under faults (PICCOLO_SEEDS)"
stage_linearizability() { simulate slots 10000; }

stage messaging-seeds full cargo "3000 clusters with waiters, subscribers, caches (PICCOLO_SEEDS)"
stage_messaging_seeds() { simulate messaging 3000; }

stage transaction-seeds full cargo "1000 clusters with transactions across slots (PICCOLO_SEEDS)"
stage_transaction_seeds() { simulate transactions 1000; }

stage stop-seeds full cargo "1000 clusters whose administrator stops clients (PICCOLO_SEEDS)"
stage_stop_seeds() { simulate administration 1000; }

stage autoscaler-seeds full cargo "500 clusters whose machines are replaced (PICCOLO_SEEDS)"
stage_autoscaler_seeds() { simulate autoscaler 500; }

stage capacity-seeds full cargo "500 nearly full clusters with zones (PICCOLO_SEEDS)"
stage_capacity_seeds() { simulate capacity 500; }

stage cache-seeds full cargo "1000 caches under random faults (PICCOLO_SEEDS), and every pair"
stage_cache_seeds() {
  simulate cache 1000
  "$target/debug/sim" cache --pairs
}

stage pairs full cargo "every pair of faults and operations, with three nodes and with five"
stage_pairs() {
  build_simulator
  "$target/debug/sim" pairs
}

stage local-read-seeds full cargo "1000 clusters whose followers serve reads (PICCOLO_SEEDS)"
stage_local_read_seeds() {
  simulate slots 500 --local-reads
  simulate transactions 300 --local-reads
  simulate messaging 150 --local-reads
  simulate capacity 50 --local-reads
}

stage local-read-pairs full cargo "every pair of faults and operations, while followers serve reads"
stage_local_read_pairs() {
  build_simulator
  "$target/debug/sim" pairs --local-reads
}

group fuzz

stage fuzz full cargo "every fuzz target for about a minute"
stage_fuzz() { tests/fuzz/run; }

group bench

stage instructions always nodes "instructions per GET and SET, against their limits"
stage_instructions() {
  need valgrind
  python3 -m tests.bench.instructions "$target/$profile/shard_count"
}

stage growth 11 nodes "instructions and WAL bytes of each command, at two sizes"
stage_growth() {
  need valgrind cc
  local options=()
  [ "$full" = no ] || options=(--full)
  python3 -m tests.bench.growth "${options[@]}"
}

stage deployed full alone "rates with 1 ms between hosts, against their floors (root)"
stage_deployed() {
  need_root
  python3 -m tests.bench.deployed --valkey "$PICCOLO_VALKEY"
  python3 -m tests.bench.deployed round-trips --nodes 4 --clients spread --rows job job-multi
  python3 -m tests.bench.deployed round-trips --nodes 6 --clients spread --rows job job-multi
}

stage guessing full alone "300 generated scripts: CPU and bytes with guesses, at most three times"
stage_guessing() {
  local released
  released=$(released_program 27d0340c9)
  python3 -m tests.bench.guessing "$released"
}

stage move-pause full alone "the pause of writes and the memory of a move to Valkey"
stage_move_pause() {
  python3 -m tests.bench.move_out pause --nodes 3
  python3 -m tests.bench.move_out pause --nodes 3 --gathered
  python3 -m tests.bench.move_out pause --keys 3000000 --members 1000000
  python3 -m tests.bench.move_out memory --keys 10000000
}

stage idle-nodes full alone "CPU of 100 idle nodes, at most twice that of Valkey Cluster"
stage_idle_nodes() {
  need redis-cli
  python3 -m tests.bench.idle_nodes --nodes 100 --valkey "$PICCOLO_VALKEY"
}

stage elastic full alone "3 to 100 to 3 nodes with a million keys, and a kill at 100"
stage_elastic() { python3 -m tests.bench.elastic; }

stage microbenchmarks full cargo "each criterion benchmark runs once; no time is judged"
stage_microbenchmarks() {
  cargo bench --locked --profile "$profile" -p piccolo-bench --bench '*' -- --test
}
