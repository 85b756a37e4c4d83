# Millpond. `make run` needs Rust and a C compiler, and Node and Python to pack the SDKs.

LISTEN ?= 127.0.0.1:8400
DATA_DIR ?= ./data
# The Rust target of `make dist`; by default, this machine's.
TARGET =
BINARY = $(or $(CARGO_TARGET_DIR),target)/release/millpond

.PHONY: run dist check test soak bench bench-peers bench-postgres

# Builds, packs the archives if they are out of date, prints a quick start, and serves.
run:
	@scripts/build > /dev/null
	@$(MAKE) --silent dist/SHA256SUMS || echo "Not all archives were written. The server and the CLI work without them."
	@scripts/first-minute $(LISTEN)
	@exec $(BINARY) serve --listen $(LISTEN) --data-dir $(DATA_DIR)

dist/SHA256SUMS: $(BINARY) $(shell find sdk/typescript/src sdk/typescript/scripts sdk/typescript/package.json \
	sdk/python/src sdk/python/binary sdk/python/pyproject.toml -type f ! -name '*.pyc' 2> /dev/null)
	@scripts/dist

# Writes the release archive, the npm archives, the wheels and their checksums to dist/, or to dist/TARGET/.
dist:
	@scripts/dist $(TARGET)

# Lints and all tests except those of the real binary and the SDK.
check:
	@scripts/parts check

# Builds the archives and runs every bounded test; what CI runs. Prints the time of each part at its end.
test:
	@scripts/parts test

# The long runs: more seeds, repeats on PostgreSQL, hundreds of kills, fuzzers. Writes its report to target/soak.md.
soak:
	@scripts/soak

# The figures of docs/benchmarks.md, on an otherwise idle machine.
bench:
	@benchmarks/run engine

# Millpond beside other queue servers, which it installs. OPTIONS="--rounds 1" is shorter.
bench-peers:
	@benchmarks/run peers $(OPTIONS)

# Millpond on PostgreSQL beside other queues there. OPTIONS="--rounds 1" is shorter.
bench-postgres:
	@benchmarks/run postgres $(OPTIONS)
