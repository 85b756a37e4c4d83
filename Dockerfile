# See docs/operations/install.md. Keep the Rust version equal to rust-version in Cargo.toml.
FROM docker.io/library/rust:1.90-slim-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked --package millpond-cli

FROM docker.io/library/debian:bookworm-slim
RUN groupadd --gid 10001 millpond \
    && useradd --uid 10001 --gid millpond --home-dir /var/lib/millpond --shell /usr/sbin/nologin millpond \
    && install -d -o millpond -g millpond -m 0700 /var/lib/millpond
COPY --from=build /src/target/release/millpond /usr/local/bin/millpond
COPY LICENSE THIRD-PARTY-NOTICES.txt /usr/share/doc/millpond/

# On this address the server needs MILLPOND_ADMIN_KEY or MILLPOND_ADMIN_KEY_FILE.
ENV MILLPOND_LISTEN=0.0.0.0:8400 MILLPOND_DATA_DIR=/var/lib/millpond
# Numeric, so that Kubernetes can verify runAsNonRoot.
USER 10001:10001
VOLUME /var/lib/millpond
EXPOSE 8400
ENTRYPOINT ["millpond"]
CMD ["serve"]
