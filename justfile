# What is done often. `just` lists it.

_list:
    @just --list --unsorted

# Format, lints and unit tests of the crates that differ from the last commit
check:
    #!/usr/bin/env bash
    set -euo pipefail
    cargo fmt --all -- --check
    packages=()
    while read -r file; do
        case $file in
            */fuzz/*) continue ;;
            Cargo.*) packages=(--workspace); break ;;
        esac
        folder=$(dirname "$file")
        while [ "$folder" != . ] && [ ! -f "$folder/Cargo.toml" ]; do folder=$(dirname "$folder"); done
        [ "$folder" = . ] || packages+=(-p "$(sed -n 's/^name = "\(.*\)"/\1/p' "$folder/Cargo.toml" | head -1)")
    done < <({ git diff --name-only HEAD; git ls-files --others --exclude-standard; } | sort -u)
    [ ${#packages[@]} -gt 0 ] || { echo "no crate differs from the last commit"; exit; }
    cargo clippy -q "${packages[@]}" --all-targets -- -D warnings
    cargo test -q "${packages[@]}" --lib --bins

# All tests
test *options:
    cargo test --workspace {{options}}

# Clusters in virtual time; `just sim --seed 7` tells one seed's story
sim *options:
    cargo run --release -p raftline-sim -- {{options}}

# Mutate the lines changed since `base` and report mutants that no test catches (needs cargo-mutants)
mutants base="HEAD":
    mkdir -p target
    git diff {{base}} > target/mutants.diff
    cargo mutants --in-diff target/mutants.diff --output target

# Unmodified Kafka clients against three brokers: kcat, confluent_kafka, kafka_python, java_tools, …
kafka client="kcat":
    cargo build -p raftline-broker
    tests/clients/{{client}}

# Formats, and mends what clippy can
fix:
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    cargo fmt --all

# All that a change has to pass
ci:
    .ci/run
