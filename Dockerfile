# See docs/operations/install.md. Railway refuses volume instructions and cache mounts, so there are none.
# The Rust version is the one that the tests run on.
FROM docker.io/library/rust:1.100-slim-bookworm AS build
WORKDIR /src
COPY . .
RUN scripts/build
# scripts/image writes the same files, and a test compares the two.
RUN install -D target/release/millpond /image/usr/local/bin/millpond \
    && install -D -m 644 -t /image/usr/share/doc/millpond LICENSE THIRD-PARTY-NOTICES.txt \
    && install -d -m 1777 /image/tmp \
    && install -d -m 700 -o 10001 -g 10001 /image/var/lib/millpond

# scripts/image takes the image's configuration from this stage.
FROM scratch
COPY --from=build /image /
# On this address the server needs MILLPOND_ADMIN_KEY or MILLPOND_ADMIN_KEY_FILE.
ENV PATH=/usr/local/bin \
    MILLPOND_LISTEN=0.0.0.0:8400 \
    MILLPOND_PORT_VARIABLE=PORT \
    MILLPOND_DATA_DIR=/var/lib/millpond \
    MILLPOND_EXPECT_VOLUME=true \
    MILLPOND_WAIT_FOR_DATABASE=5m
# Numeric, so that Kubernetes can verify runAsNonRoot.
USER 10001:10001
EXPOSE 8400
# The start period covers the wait for the database.
HEALTHCHECK --interval=10s --timeout=5s --start-period=330s --retries=3 CMD ["millpond", "health"]
ENTRYPOINT ["millpond"]
CMD ["serve"]
