# Millpond. `make run` needs Rust and a C compiler, and Node and Python to pack the SDKs.

LISTEN ?= 127.0.0.1:8400
DATA_DIR ?= ./data
# The Rust target of `make dist`; by default, this machine's.
TARGET =
# The parts of `make test` or `make soak` to run; by default, all.
PARTS =
BINARY = $(or $(CARGO_TARGET_DIR),target)/release/millpond

.PHONY: run run-server run-packing dist docs generate check test soak bench bench-peers bench-postgres

# Builds, prints a quick start, and serves. Meanwhile packs the archives if they are out of date.
run:
	@TUNED= scripts/build > /dev/null
	@scripts/first-minute $(LISTEN)
	@$(MAKE) --no-print-directory --jobs 2 run-server run-packing

run-server:
	@exec $(BINARY) serve --listen $(LISTEN) --data-dir $(DATA_DIR)

# Without MAKEFLAGS, because Cargo would look for the job server of `run`.
run-packing:
	@MAKEFLAGS= CARGO_TERM_QUIET=true $(MAKE) --silent dist/SHA256SUMS > /dev/null && scripts/install-commands || \
		echo "Not all archives were written. The server and the CLI work without them."

dist/SHA256SUMS: $(BINARY) $(shell find sdk/typescript/src sdk/typescript/scripts sdk/typescript/package.json \
	sdk/python/src sdk/python/binary sdk/python/pyproject.toml docs llms.txt -type f ! -name '*.pyc' 2> /dev/null)
	@TUNED= scripts/dist

# Writes the release archive, the npm archives, the wheels and their checksums to dist/, or to dist/TARGET/.
# TUNED=1 selects the tuned build, which takes several times as long.
dist:
	@scripts/dist $(TARGET)

# Builds the manual as a static site in target/site/html. Needs no Rust.
docs:
	@site/build

# Rewrites the generated files. `make test` fails if one is out of date.
generate:
	@scripts/generate

# The lints, and the Rust tests except the black-box ones. Needs no release build.
check:
	@scripts/parts checks clippy rust-debug doctests

# Builds the archives and runs every bounded test; what CI runs. Prints the time of each part at its end.
test:
	@scripts/parts $(PARTS)

# The long runs: more seeds, repeats on PostgreSQL, packaging, kills, fuzzers. Writes its report to target/soak.md.
# `scripts/soak/run --list` lists its parts.
soak:
	@scripts/soak/run $(PARTS)

# Run the benchmarks on an otherwise idle machine; see benchmarks/README.md.
bench:
	@benchmarks/run bullmq

# Millpond beside other queue servers, which it installs. OPTIONS="--rounds 1" is shorter.
bench-peers:
	@benchmarks/run peers $(OPTIONS)

# Millpond on PostgreSQL beside other queues there. OPTIONS="--rounds 1" is shorter.
bench-postgres:
	@benchmarks/run postgres $(OPTIONS)
