# Every check and benchmark has a recipe here. `just` lists them, and docs/internals/testing.md explains them.
# Recipes select the whole workspace, because `cargo -p` changes features and rebuilds dependencies.

set positional-arguments := true

_list:
    @just --list --unsorted

# Check formatting and lints, and run the unit tests
check:
    cargo fmt --all -- --check
    cargo clippy --quiet --workspace --all-targets -- -D warnings
    tests/run --lib

# Apply clippy's fixes, and format the code
fix:
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    cargo fmt --all

# Update the expected texts after a change of wording; review the diff
snapshots *selection:
    UPDATE_EXPECT=1 cargo test --workspace "$@"

# Run a script of tests/clients, such as kcat, against three brokers
clients name="" *arguments:
    @[ -n "$1" ] && [ -f tests/clients/*/"$1" ] || { echo "Name one of these scripts:" $(find tests/clients -mindepth 2 -maxdepth 2 -type f -executable -printf '%f\n' | sort) >&2; exit 2; }
    cargo build --bin raftlined --bin raftline
    shift && tests/clients/*/{{ quote(name) }} "$@"

# Run the simulator; `just sim --seed 7` prints one run
sim *options:
    cargo run --release --bin raftline-sim -- "$@"

# Check that the tests catch the mutants of tests/mutations, or the named ones
mutations *names:
    cargo run --quiet --bin raftline-tests -- mutations "$@"

# Report untested lines among those changed since `base` (needs cargo-mutants)
mutants base="HEAD":
    mkdir -p target
    git diff "$1" > target/mutants.diff
    cargo mutants --in-diff target/mutants.diff --output target

# Run a benchmark on a release build; without a name, list the benchmarks
bench *name_and_options:
    @benches/run "$@"

# Run long checks by set or step, or with --changed, --failed or --resume; without arguments, list them
long *names_and_options:
    @.ci/long "$@"

# Run everything that a change must pass
ci:
    .ci/run
