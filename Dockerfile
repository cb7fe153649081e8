# The image of every role: `serve`, `coordinator` and `counter` are commands of one program.
# Both base images have the same Debian release, so that the program finds the C library that it was linked with.

# The profile of Cargo. docker-compose.yml sets `release`, which builds faster.
ARG PROFILE=dist

# Only the manifests, with empty sources: they change less often than the sources.
FROM docker.io/library/rust:1.100.1-slim-bookworm AS manifests
WORKDIR /build
COPY Cargo.toml Cargo.lock ./
COPY benchmarks/hot-paths/Cargo.toml benchmarks/hot-paths/Cargo.toml
COPY benchmarks/placement/Cargo.toml benchmarks/placement/Cargo.toml
COPY testing/checker/Cargo.toml testing/checker/Cargo.toml
COPY testing/features/Cargo.toml testing/features/Cargo.toml
COPY testing/testkit/Cargo.toml testing/testkit/Cargo.toml
COPY testing/torture/Cargo.toml testing/torture/Cargo.toml
COPY xtask/Cargo.toml xtask/Cargo.toml
COPY crates crates
RUN find crates ! -type d ! -name Cargo.toml -delete \
    && for crate in . xtask benchmarks/* crates/* testing/*; do mkdir -p "$crate/src" && touch "$crate/src/lib.rs"; done \
    && echo 'fn main() {}' >src/main.rs \
    && echo 'fn main() {}' >xtask/src/main.rs \
    && touch benchmarks/hot-paths/main.rs


FROM docker.io/library/rust:1.100.1-slim-bookworm AS build
WORKDIR /build
ARG PROFILE

# The dependencies. This layer is built again only when a manifest changes.
COPY --from=manifests /build ./
RUN cargo build --locked --profile "$PROFILE" --package headcount --all-features

# The sources may be older than that build, and Cargo would not build them again.
COPY crates crates
COPY src src
RUN find crates src -name '*.rs' -exec touch {} + \
    && cargo build --locked --profile "$PROFILE" --package headcount --bin headcount --all-features


# The tag of a point release gets no more fixes once the next one is out.
FROM docker.io/library/debian:bookworm-slim
ARG PROFILE

# A named volume gets the owner of the directory on which it is mounted.
RUN groupadd --gid 10001 headcount \
    && useradd --uid 10001 --gid 10001 --no-log-init --no-create-home --shell /usr/sbin/nologin headcount \
    && install --directory --owner headcount --group headcount --mode 0700 /data /run/headcount

# Certificate authorities, for brokers with TLS.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /build/target/${PROFILE}/headcount /usr/local/bin/headcount
COPY LICENSE-APACHE LICENSE-MIT THIRD-PARTY-NOTICES.txt /usr/share/doc/headcount/
# For the service `secrets` of docker-compose.yml.
COPY deploy/make-secrets.sh /usr/local/share/headcount/make-secrets.sh

ENV HEADCOUNT_LISTEN=0.0.0.0:3000 \
    HEADCOUNT_DATA_DIR=/data
USER 10001:10001
WORKDIR /data
EXPOSE 3000

# Whether the process runs. Readiness is for load balancers and is no reason for a restart.
# The check uses the address in HEADCOUNT_LISTEN. If a flag sets another address, set HEADCOUNT_URL.
HEALTHCHECK --interval=10s --timeout=6s --start-period=30s --retries=3 \
    CMD ["headcount", "health"]

# The process ends on SIGTERM. Give it enough time to drain requests and to close the store.
STOPSIGNAL SIGTERM
ENTRYPOINT ["headcount"]
CMD ["serve"]
