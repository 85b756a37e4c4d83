# The set-up that the test scripts share. Source it in the repository's root.

target=${CARGO_TARGET_DIR:-target}
[[ $target == /* ]] || target=$PWD/$target

# Clippy is rustc with more lints. Letting it compile the debug build saves a separate pass over every crate and dependency.
debug_settings=(--config 'build.rustc-workspace-wrapper="clippy-driver"')

# Many codegen units shorten an incremental build. Without one, they only repeat work. Dependencies keep their settings, so
# that both kinds of build share them.
if [ "${CARGO_INCREMENTAL:-}" = 0 ]; then
    for member in $(sed -n 's/^name = "\(millpond-.*\)"/\1/p' Cargo.lock); do
        debug_settings+=(--config "profile.dev.package.$member.codegen-units=1")
    done
fi

# Container images often set this. uv installs no bytecode, so every Python process would compile its imports again.
unset PYTHONDONTWRITEBYTECODE

# Every debug build uses one of these two selections, which enable the same features; any other would compile most
# dependencies again. Our features add only the simulator's faults and file layer, which do nothing until a test turns them on.
workspace=(--workspace --all-features "${debug_settings[@]}")
workspace_features=(--package millpond-features --all-features "${debug_settings[@]}")

has_nextest() {
    cargo nextest --version > /dev/null 2>&1
}

# Builds every target, and passes its arguments to Cargo. `--all-targets` would add the empty unit-test targets.
build_tests() {
    cargo build "${workspace[@]}" --lib --bins --examples --tests --keep-going --quiet "$@" &&
        export MILLPOND_TEST_BUILT=1
}

# Builds only the debug binaries that tests start.
build_binaries() {
    cargo build "${workspace[@]}" --bin millpond --example unflushed && export MILLPOND_TEST_BUILT=1
}

# Writes the archives. From here on, tests that start the binary use the one in the release archive.
pack_archives() {
    scripts/dist && rm -rf "$target/unpacked" && mkdir "$target/unpacked" &&
        tar -xzf dist/millpond-*.tar.gz --strip-components=1 -C "$target/unpacked" &&
        export MILLPOND_BINARY=$target/unpacked/millpond
}

# Also the SDK's type check.
build_typescript() {
    scripts/node-modules sdk/typescript && npm run --silent --prefix sdk/typescript build
}

prepare_typescript_tests() {
    scripts/node-modules sdk/typescript/test/support/{orms,runners} crates/dashboard/browser && build_typescript
}

# The browser tests start their servers with the SDK's test support.
prepare_browser_tests() {
    scripts/node-modules crates/dashboard/browser sdk/typescript
}

# Prints the path of the Python SDK's test environment. Django 6 needs Python 3.12.
python_environment() {
    scripts/python-env test sdk/python/requirements/test.txt 3.12
}

install_wheel() {
    "$1/bin/python" -m pip install --quiet --no-deps --no-index --force-reinstall dist/millpond-*.whl
}

tmpfs=

# Keeps temporary files in memory, so that tests do not wait for flushes. Does nothing if TMPDIR is
# set, or if /dev/shm has less than 4 GiB free or runs no programs, as in most containers.
use_tmpfs() {
    local free options
    [ -z "${TMPDIR:-}" ] || return 0
    remove_abandoned_tmpfs
    read -r free options < <(findmnt --bytes --noheadings --output AVAIL,OPTIONS /dev/shm 2> /dev/null | tail -n 1)
    ((${free:-0} >= 4 << 30)) && [[ $options != *noexec* ]] || return 0
    tmpfs=$(mktemp -d /dev/shm/mp.XXX) && export TMPDIR=$tmpfs || return 0
    echo $$ > "$tmpfs/owner.pid"
    # PostgreSQL runs as another user when the tests run as root.
    chmod 1777 "$TMPDIR"
}

# Frees the memory of earlier runs that were killed.
remove_abandoned_tmpfs() {
    local file
    for file in /dev/shm/mp.???/owner.pid; do
        if [[ -O $file && -s $file ]] && ! kill -0 "$(< "$file")" 2> /dev/null; then rm -rf "${file%/*}"; fi
    done
}

remove_tmpfs() {
    [ -z "$tmpfs" ] || rm -rf "$tmpfs"
}
