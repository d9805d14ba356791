# shellcheck shell=bash disable=SC2034,SC2154
# The stages of tests/run, which sets $full, $changed, $rotation, $target and $scratch. A stage
# fails at its first failing command.
#
# Cargo commands name no package where they can: another selection of packages enables other
# features of the dependencies, and so rebuilds them.

# What every stage depends on, besides its own folders.
readonly CORE_FOLDERS=(engine gossip ring schema common Cargo.toml Cargo.lock tests/harness
  tests/stages.sh tests/setup tests/requirements.txt)

# Each release that a cluster can be upgraded from, and its commit.
readonly RELEASES=(0.7.0:27d0340c9)

# The default packages and the simulator, which enables no further feature.
readonly TESTED_PACKAGES=(--workspace --exclude piccolo-bench --exclude piccolo-rust-clients)

# These need a command each: the first leaves out the second, even if both are given.
readonly ALL_TARGETS=(--all-targets --test=system)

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
  local build=(cargo test --locked "${TESTED_PACKAGES[@]}" --no-run
    --message-format=json-render-diagnostics)
  { "${build[@]}" && "${build[@]}" --test system; } |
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
stage_test_programs() { build_tests; }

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
  local workspace targets actionlint=$target/tools/actionlint/bin/actionlint
  need "$actionlint"
  "$actionlint" -shellcheck "$target/python/bin/shellcheck" .github/workflows/*.yml
  # Each of these has a lock file of its own.
  for workspace in tests/fuzz deploy/cargo; do
    cargo metadata --locked --format-version 1 --manifest-path "$workspace/Cargo.toml" >/dev/null
  done
  for targets in "${ALL_TARGETS[@]}"; do
    cargo clippy --locked --workspace "$targets" \
      --features piccolo-engine/shard-count,piccolo-tests/slow-suites -- -D warnings
  done
}

stage python always cpu "ruff, mypy, the tests of the harness; the mutants still apply"
stage_python() {
  local bin=$target/python/bin
  need "$bin/ruff" "$bin/mypy"
  "$bin/ruff" check
  "$bin/ruff" format --check
  "$bin/mypy"
  pytest tests/harness tests/checks
  # A suite that CI leaves out must still import.
  PICCOLO_RELEASED=unused pytest --collect-only -qq tests/suites >"$scratch/collected" ||
    { cat "$scratch/collected"; return 1; }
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
  git grep --untracked -lzE '^(#!.*[/ ](ba)?sh$|# shellcheck shell=)' -- ':!*.md' |
    xargs -0 "$target/python/bin/shellcheck" --external-sources
}

stage documentation 6 cargo "rustdoc without warnings"
folders client ring gossip
stage_documentation() {
  RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps --document-private-items
}

stage book 2 cpu "the manual's links and offline search, and the player's stories, in Chromium"
folders docs book.toml tests/checks/book_links.py tests/suites/browser
stage_book() {
  local mdbook=$target/tools/mdbook/bin/mdbook
  need "$mdbook" chromium node
  "$mdbook" build --dest-dir "$target/book"
  python3 -m tests.checks.book_links "$target/book"
  export NODE_PATH=$PICCOLO_NODE_MODULES
  node tests/suites/browser/book.js "$target/book"
  node tests/suites/browser/player.js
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

stage valgrind 3 cpu "memcheck on the store and the script interpreter"
folders engine/store engine/script tests/checks/valgrind
stage_valgrind() {
  need valgrind
  build_tests
  if [ "$full" = yes ]; then export PICCOLO_FULL=1; fi
  tests/checks/valgrind/run "$(test_program piccolo_store)" "$(test_program piccolo_script)"
}

stage macos full alone "the code type-checks for macOS; \`cargo test\` with its system calls"
stage_macos() {
  local targets
  for targets in "${ALL_TARGETS[@]}"; do
    PATH=$target/tools/rust-macos/bin:$PATH CARGO_TARGET_DIR=$target/macos \
      tests/checks/macos "${TESTED_PACKAGES[@]}" "$targets"
  done
  # These name programs with the variant for Linux.
  unset PICCOLO_BIN PICCOLO_LOADGEN PICCOLO_CERIALIZER PICCOLO_TOUR PICCOLO_WIDE
  export CARGO_TARGET_DIR=$target/portable
  cargo test --locked --features portable
  cargo test --locked --features portable --test system
}

stage mutants full cargo "each planted fault is caught by a test"
stage_mutants() { python3 -m tests.checks.mutants "$target/mutants"; }

group system

readonly DATA_TESTS=(backup:: disk:: export:: import:: migrate:: outage:: released_data:: restart::)

stage system-basic always nodes "the Rust tests of tests/system that need no root and no other tool"
stage_system_basic() { run_test system --quiet --test-threads=4; }

# run_system_tests FILTER... runs the ignored Rust tests of tests/system; with --full, all of them.
run_system_tests() {
  need redis-server redis-cli prometheus chromium node ip openssl tcpdump curl "$PICCOLO_PYTHON"
  need_root
  local options=(--ignored)
  # In CI's log, the figures of the passed tests would hide why a test has failed.
  if [ "$full" = yes ]; then
    options=(--include-ignored --show-output)
    export PICCOLO_CRASHES=100 PICCOLO_ELEMENTS=1000000
    export PICCOLO_EXPORT_KEYS=1000000 PICCOLO_IMPORT_KEYS=1000000
  fi
  run_test system "${options[@]}" --skip upgrade:: --skip autoscaler:: --test-threads=4 "$@"
}

stage system 18 nodes "the other Rust tests of tests/system, except those of system-data (root)"
folders tests/system tests/compat/rust-clients tests/suites/helpers client common/tls
folders engine/admin-api engine/src/admin engine/src/cli engine/src/io deploy/prometheus
folders cerializer loadgen deploy/grafana README.md tests/compat/clients tests/suites/browser
stage_system() {
  cargo build --locked -p piccolo-rust-clients
  run_system_tests "${DATA_TESTS[@]/#/--skip=}"
}

stage system-data 10 nodes "the Rust tests of disks, restarts, backups, import and export (root)"
folders tests/system tests/data engine/wal engine/rdb engine/cli
stage_system_data() { run_system_tests "${DATA_TESTS[@]}"; }

stage rest 8 nodes "tests/suites/rest: the REST API on real nodes"
folders tests/suites/rest cerializer client common/http docs/applications/rest.md
stage_rest() {
  if [ "$full" = yes ]; then export PICCOLO_FULL=1 PYTEST_ADDOPTS=-s; fi
  pytest tests/suites/rest
}

stage access 6 nodes "tests/suites/access: what each port allows without a secret; piccolo init"
folders tests/suites/access gossip cerializer/src/front/access.rs common/tls engine/src/admin
folders engine/src/cli/init engine/core/src/shard/server_commands
stage_access() { pytest tests/suites/access; }

stage loadgen 8 nodes "loadgen's slow tests, the models of verify, and the reports in Chromium"
folders tests/suites/loadgen tests/suites/browser loadgen
stage_loadgen() {
  need redis-server chromium node
  grep -E "$LOADGEN_TESTS" "$scratch/tests" >"$scratch/loadgen"
  run_crate_tests "$scratch/loadgen"
  pytest tests/suites/loadgen
}

stage local-reads 4 nodes "no stale read at followers or in a cache during faults (root)"
folders tests/suites/load/test_local_reads.py tests/suites/load/test_cache.py
folders engine/core/src/cache ring/src/group
stage_local_reads() {
  need_root
  need cc ip
  if [ "$full" = yes ]; then export PICCOLO_FULL=1; fi
  pytest -s tests/suites/load/test_local_reads.py tests/suites/load/test_cache.py
}

stage guide 8 nodes "tests/suites/guide: the examples of the guide (root)"
folders tests/suites/guide docs/start docs/applications docs/operations docs/reference
folders engine/src/config
stage_guide() {
  need_root
  need "$PICCOLO_REDIS_8" "$PICCOLO_VALKEY"
  pytest tests/suites/guide
}

stage three-machines 6 nodes "the manual's cluster, until all machines are replaced (root)"
folders tests/suites/packaging/three_machines.py docs/operations/three-machines.md deploy/systemd
folders engine/src/cli/init engine/src/cli/init.rs deploy/prometheus
stage_three_machines() {
  need_root
  need prometheus redis-cli curl ip "$PICCOLO_PYTHON"
  "$PICCOLO_PYTHON" -m tests.suites.packaging.three_machines
}

stage follow 4 nodes "tests/suites/follow: import --follow and --verify from Redis and Valkey"
folders tests/suites/follow engine/cli/src/import engine/cli/src/transfer engine/rdb
folders docs/operations/migration.md tests/data
stage_follow() {
  need redis-server "$PICCOLO_REDIS_8" "$PICCOLO_VALKEY"
  if [ "$full" = yes ]; then
    need_root
    export PICCOLO_FOLLOW_KEYS=1000000 PYTEST_ADDOPTS=-s
  fi
  pytest tests/suites/follow
}

stage move-out 12 nodes "tests/suites/move_out: import --follow from Piccolo, under faults"
folders tests/suites/move_out tests/suites/follow engine/cli/src/import engine/cli/src/transfer
stage_move_out() {
  need "$PICCOLO_VALKEY"
  if [ "$full" = yes ]; then export PICCOLO_MOVE_RUNS=100; fi
  pytest -s tests/suites/move_out
}

stage backup-storage 3 nodes "tests/suites/backup_storage: backups in S3, directories and pipes"
folders tests/suites/backup_storage engine/cli/src/backup engine/cli/src/transfer
stage_backup_storage() {
  need curl openssl "$PICCOLO_WEED"
  pytest tests/suites/backup_storage
}

stage power-cuts 7 nodes "power cuts, full and lost disks on ext4 (root)"
folders tests/suites/power_cuts engine/wal engine/src/io/wal_thread.rs
stage_power_cuts() { pytest_with_mounts tests/suites/power_cuts; }

stage administration 3 nodes "SWAPDB, TLS suites, syslog, signals and the entry point (root)"
folders tests/suites/administration tests/suites/power_cuts
folders common/tls common/program deploy/container
stage_administration() {
  need openssl setpriv ip
  pytest_with_mounts tests/suites/administration
}

stage rdb-file 6 nodes "saves of dump.rdb: Redis' routines, kills and full disks (root)"
folders tests/suites/rdb_file engine/rdb engine/src/io/rdb_threads engine/src/io/redis_directory
folders tests/data
stage_rdb_file() {
  need redis-cli redis-server "$PICCOLO_REDIS_7_4" "$PICCOLO_REDIS_8" "$PICCOLO_VALKEY_9_0" \
    "$PICCOLO_VALKEY"
  pytest_with_mounts tests/suites/rdb_file
}

stage module-types 4 nodes "documents and Bloom filters against models, under faults (root)"
folders tests/suites/module_types engine/json engine/command/src/json engine/command/src/bloom
folders tests/suites/power_cuts
stage_module_types() {
  pytest_with_mounts tests/suites/module_types --ignore tests/suites/module_types/test_upgrade.py
}

stage memory-limit 3 nodes "1 GB of writes and restarts within a cgroup's 256 MiB (root)"
folders tests/suites/load/memory_limit.py engine/src/io/cgroup.rs engine/store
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
      cargo build --locked --profile cases --bin piccolo --bin cerializer --bin loadgen \
        --manifest-path "$tree/source/Cargo.toml" --target-dir "$tree/target" &&
      mv "$tree"/target/cases/{piccolo,cerializer,loadgen} "$tree/" || return 1
  fi
  echo "$tree/piccolo"
}

stage upgrade 35 nodes "a rolling upgrade under load from the last release (root)"
folders tests/system/upgrade.rs tests/suites/module_types/test_upgrade.py
folders tests/suites/load/transactions.py tests/suites/load/mixed_cluster.py
folders tests/suites/load/downgrade.py
folders schema/src gossip/src/protocol engine/core/src/shard/protocol
stage_upgrade() {
  local release
  need_root
  for release in "${RELEASES[@]}"; do
    PICCOLO_RELEASED=$(released_program "${release#*:}")
    export PICCOLO_RELEASED
    run_test system --ignored --nocapture --test-threads=1 upgrade::
    pytest tests/suites/rest tests/suites/access -k released
    python3 -m tests.suites.load.transactions --released "$PICCOLO_RELEASED" \
      --kills 0 --outages 0 --joins 0
    python3 -m tests.suites.load.mixed_cluster "$PICCOLO_RELEASED" --local-reads
    python3 -m tests.suites.load.downgrade "$PICCOLO_RELEASED" "${release%:*}"
    pytest_with_mounts tests/suites/module_types/test_upgrade.py
  done
}

stage autoscaler 8 nodes "machines are replaced under load, in stores and in a cache"
folders tests/system/autoscaler.rs engine/core/src/node/retirement engine/core/src/register
stage_autoscaler() {
  if [ "$full" = yes ]; then
    export PICCOLO_REPLACEMENTS=30
  else
    export PICCOLO_AUTOSCALER_SEED=${PICCOLO_AUTOSCALER_SEED:-1}
  fi
  run_test system --ignored autoscaler::
}

stage pods 2 nodes "--stateful-set with a stand-in for the API; scaling only with --full"
folders tests/suites/pods engine/src/io/pod engine/src/io/pod.rs engine/cli/src/kubernetes.rs
stage_pods() {
  need openssl
  pytest tests/suites/pods/test_startup.py
  if [ "$full" = yes ]; then pytest tests/suites/pods/test_scaling.py; fi
}

stage capacity full nodes "crowds of clients, a full cache, full zones, and restarts with 1 GB"
stage_capacity() {
  python3 -m tests.suites.load.crowds
  python3 -m tests.suites.load.full_cache
  python3 -m tests.suites.load.full_zones
  python3 -m tests.suites.load.restarts
  python3 -m tests.suites.load.restarts --database 16
}

stage fault-pairs full nodes "40 minutes of random pairs of faults under loadgen verify (root)"
stage_fault_pairs() {
  python3 -m tests.suites.load.fault_pairs
  python3 -m tests.suites.load.fault_pairs --local-reads yes --minutes 10
}

stage queues full nodes "job queues while leaders are killed, and while nodes come and go (root)"
stage_queues() {
  need_root
  python3 -m tests.suites.load.leader_kills
  python3 -m tests.suites.load.elastic_jobs
}

stage transactions full nodes "transactions across slots through 100 kills, 50 outages and joins"
stage_transactions() {
  python3 -m tests.suites.load.transactions --sync always
  python3 -m tests.suites.load.transactions --sync everysec
}

stage sentinel full nodes "Sentinel clients through kills, a proxy and a partition (root)"
stage_sentinel() {
  need_root
  python3 -m tests.suites.load.sentinel_jobs
  python3 -m tests.suites.load.sentinel_proxy
  python3 -m tests.suites.load.sentinel_proxy --sentinel-port --seconds 10
}

stage installing full nodes "cargo install, crates, Debian packages, systemd and the archive (root)"
stage_installing() {
  need_root
  python3 -m tests.suites.packaging.installing
  "$PICCOLO_PYTHON" -m deploy.release --arch x86_64
  python3 -m tests.suites.packaging.archives native x86_64
}

stage packaging 2 nodes "what the release command packs, and what the Helm chart renders"
folders tests/suites/packaging deploy
stage_packaging() {
  need "$target/tools/helm/bin/helm" promtool
  pytest tests/suites/packaging/test_release.py tests/suites/packaging/test_chart.py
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
readonly SANS_IO_TESTS=$'^(piccolo_(core|store|wal|schema)|session)\t|/(ring|tests/sim|loom)\t'
readonly LOADGEN_TESTS=$'/loadgen\t'

# run_crate_tests FILE runs the programs that FILE lists in the format of build_tests.
run_crate_tests() {
  local name folder program which failed=0
  while IFS=$'\t' read -r -u 3 name folder program; do
    case $name in system | membership | simulated) continue ;; esac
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

stage sans-io always cpu "the slow tests of the core, store, ring and parsers, with all seeds"
stage_sans_io() {
  build_tests
  grep -E "$SANS_IO_TESTS" "$scratch/tests" >"$scratch/sans-io"
  run_crate_tests "$scratch/sans-io"
  run_test malformed_input
}

stage crates 4 nodes "the crates' other ignored tests, such as the comparisons with Redis"
folders engine/core/tests engine/tests engine/command engine/script engine/json engine/rdb
folders engine/wal engine/cli client cerializer common gossip
stage_crates() {
  need redis-server openssl "$PICCOLO_VALKEY" "$PICCOLO_REDIS_8"
  grep -vE "$SANS_IO_TESTS|$LOADGEN_TESTS" "$scratch/tests" >"$scratch/crates"
  run_crate_tests "$scratch/crates"
  [ "$full" = yes ] || return 0
  PICCOLO_SEEDS=600 run_test against_redis --include-ignored scripts:: collections::
}

stage redis-suite full nodes "the test suite of Redis 7.0"
stage_redis_suite() { python3 -m tests.compat.redis_suite; }

stage applications full nodes "applications of caches, locks, queues, database 0 and TLS"
stage_applications() {
  python3 -m tests.compat.applications
  python3 -m tests.compat.cache_libraries
  python3 -m tests.compat.database_zero
  python3 -m tests.compat.tls_clients
}

stage messaging full nodes "suites and examples of job queues, Pub/Sub and client-side caching"
stage_messaging() { python3 -m tests.compat.messaging; }

group sim

# Every simulation runs in the test profile, because the core's invariants are debug assertions.
readonly SIMULATOR=(--locked --profile test --config tests/sim/optimized.toml
  "${TESTED_PACKAGES[@]}")

# Selecting any test enables the features of the dev-dependencies, so that the suites share this
# build of the core.
build_simulator() {
  cargo build "${SIMULATOR[@]}" --features few-slots --bin sim --bin scenario --test tidy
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

stage sim-suites always cargo "the simulator's suites with 256 slots; --changed picks one seed"
stage_sim_suites() {
  local tests=(cargo test "${SIMULATOR[@]}" --no-fail-fast) seeds=${PICCOLO_SEEDS:-128}
  if [ "$changed" = yes ]; then export PICCOLO_SEED_ROTATION=$rotation; fi
  "${tests[@]}" --features few-slots --test={membership,simulated,replicated,operating} \
    -- --include-ignored --quiet
  [ "$full" = yes ] || return 0
  export PICCOLO_FULL=1
  tests+=(--features slow-suites)
  PICCOLO_SEEDS=$seeds "${tests[@]}" --test membership --test simulated -- --include-ignored
  # A seed with three replicas of every slot takes minutes.
  PICCOLO_SEEDS=$(((seeds + 15) / 16)) "${tests[@]}" --test replicated -- --include-ignored
}

stage assertions 8 nodes "real and simulated clusters with all slots and debug assertions"
folders tests/system/acceptance.rs tests/system/messaging.rs tests/system/native_pubsub.rs
stage_assertions() {
  unset PICCOLO_WIDE
  PICCOLO_BIN=$target/debug/piccolo run_test system --include-ignored --test-threads=1 \
    acceptance:: messaging:: native_pubsub::
  run_test simulated --ignored three_nodes_form_a_cluster_and_serve_all
  cargo test --locked "${TESTED_PACKAGES[@]}" --features slow-suites --test replicated -- \
    --ignored a_command_without_a_leader_is_refused_after_the_leader_wait | tee "$scratch/log"
  grep -q ' 1 passed' "$scratch/log"
}

stage tour 12 cargo "the player's traces with bugs are current; with --full, the exercises work"
folders docs/tour/scenarios docs/player tests/tour tests/sim/scenario
stage_tour() {
  python3 -m tests.tour check --bugs
  if [ "$full" = yes ]; then python3 -m tests.tour exercise all; fi
}

stage model full cargo "every state of the larger models of a slot group"
stage_model() {
  # Not --release, so that debug assertions take part.
  PICCOLO_FULL=1 CARGO_PROFILE_TEST_OPT_LEVEL=3 \
    cargo test --locked -p piccolo-ring --test model -- --include-ignored --nocapture
}

# simulate SCENARIO SEEDS [FLAG...]
simulate() { "$target/debug/sim" "$1" --seeds "${PICCOLO_SEEDS:-$2}" "${@:3}"; }

stage seeds full cargo "18,000 random clusters under faults (PICCOLO_SEEDS for each scenario)"
stage_seeds() {
  build_simulator
  simulate slots 10000
  simulate messaging 3000
  simulate transactions 1000
  simulate administration 1000
  simulate cache 1000
  simulate autoscaler 500
  simulate capacity 500
  simulate slots 500 --local-reads
  simulate transactions 300 --local-reads
  simulate messaging 150 --local-reads
  simulate capacity 50 --local-reads
}

stage pairs full cargo "every pair of faults and operations, also with local reads and in caches"
stage_pairs() {
  build_simulator
  "$target/debug/sim" pairs
  "$target/debug/sim" pairs --local-reads
  "$target/debug/sim" cache --pairs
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

stage growth 5 nodes "instructions and WAL bytes of each command, at two sizes"
folders tests/bench/growth engine/command engine/store engine/json
stage_growth() {
  need valgrind cc
  local options=()
  [ "$full" = no ] || options=(--full)
  python3 -m tests.bench.growth "${options[@]}"
}
