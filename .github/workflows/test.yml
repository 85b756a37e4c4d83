# Runs `make test` and checks the dependencies for advisories; see "Continuous integration" in CONTRIBUTING.md.
# Its jobs build or install third-party code, so they can only read.
name: Test

on:
  pull_request:
  push:
    # Not tags, for which release.yml calls this workflow.
    branches: ['**']
  workflow_call:

permissions:
  contents: read

# A new commit cancels only the run of its own pull request.
concurrency:
  group: test-${{ github.event.pull_request.number || github.run_id }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

env:
  # The compiler of release.yml.
  RUSTUP_TOOLCHAIN: 1.100.1

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # `make test` installs its tools as root on Debian. This image adds Python 3.12 to Debian 12, whose own is 3.11.
      image: docker.io/library/python:3.12-bookworm
      # --privileged: tests mount small file systems in their own namespaces.
      # --init: tests orphan processes, which a job container's default process 1 never reaps.
      # --tmpfs: `make test` keeps temporary files in /dev/shm only if it has 4 GiB and can run programs.
      options: --privileged --init --tmpfs /dev/shm:rw,exec,size=6g
    env:
      # The runner's default belongs to another user, which rustup and pip object to.
      HOME: /root
      DEBIAN_FRONTEND: noninteractive
      # The job builds once, so incremental state would only cost time and disk.
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      # Git refuses to read a repository that belongs to another user.
      - run: 'chown -R root: "$GITHUB_WORKSPACE"'
      - uses: actions/setup-node@48b55a011bda9f5d6aeb4c2d9c7362e8dae4041e # v6.4.0
        with:
          node-version: 26
          package-manager-cache: false
      - name: Install Rust and nextest
        run: |
          curl --proto '=https' --fail --silent --show-error --retry 3 https://sh.rustup.rs |
            sh -s -- -y --profile minimal --default-toolchain "$RUSTUP_TOOLCHAIN" --component clippy,rustfmt
          curl --proto '=https' --fail --silent --show-error --retry 3 --location https://get.nexte.st/0.9.143/linux |
            tar -xzf - -C "$HOME/.cargo/bin"
          echo "$HOME/.cargo/bin" >> "$GITHUB_PATH"
      - run: make test
        env:
          # No later checkout on this machine could use the cache.
          MILLPOND_BUILD_CACHE: ''
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: failure()
        with:
          name: test-reports
          path: target/test-reports
          overwrite: true

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/setup-node@48b55a011bda9f5d6aeb4c2d9c7362e8dae4041e # v6.4.0
        with:
          node-version: 26
          package-manager-cache: false
      - name: npm
        working-directory: sdk/typescript
        run: npm audit --omit=dev --package-lock-only
      # The package has no lockfile, so this checks the versions that an installation would get today.
      - name: Python
        if: ${{ !cancelled() }}
        run: |
          tools=$RUNNER_TEMP/tools
          python3 -m venv "$tools"
          "$tools/bin/pip" install --quiet --requirement scripts/python-env.txt
          "$tools/bin/pip" install --quiet pip-audit==2.10.1
          "$tools/bin/uv" pip compile --quiet --universal --python-version 3.11 --all-extras --generate-hashes \
            sdk/python/pyproject.toml --output-file "$RUNNER_TEMP/runtime.txt"
          "$tools/bin/pip-audit" --strict --disable-pip --requirement "$RUNNER_TEMP/runtime.txt"
      # RUSTSEC-2023-0071 has no fix: the rsa crate's timing can reveal a private key. Millpond has no such key in it,
      # because it uses the crate only to verify OIDC tokens with public keys.
      - name: Rust
        if: ${{ !cancelled() }}
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
          cargo install --locked cargo-audit@0.22.1
          cargo audit --ignore RUSTSEC-2023-0071
