# From the root of the repository:
#   docker build -f deploy/container/Dockerfile -t meridian .
FROM rust:1.100-bookworm AS build
# aws-lc builds C code.
RUN apt-get update && apt-get install -y --no-install-recommends cmake python3 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# Like the other packages, without the flags that the simulation needs.
RUN RUSTFLAGS= cargo build --profile dist --locked -p meridian
RUN cargo fetch --locked \
    && python3 -c 'import runpy; print(runpy.run_path("deploy/package")["third_party_licenses"]())' > THIRD-PARTY-LICENSES

FROM debian:bookworm-slim
# Backups to S3 and identity providers need the public certificate authorities.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*
RUN groupadd --system --gid 10001 meridian \
    && useradd --system --uid 10001 --gid 10001 --home-dir /var/lib/meridian --create-home meridian
COPY --from=build /src/target/dist/meridian /usr/local/bin/meridian
COPY --from=build /src/LICENSE-* /src/THIRD-PARTY-LICENSES /usr/share/doc/meridian/
USER 10001:10001
VOLUME /var/lib/meridian
EXPOSE 8101 8102 9101
ENTRYPOINT ["/usr/local/bin/meridian"]
CMD ["server", "--config", "/etc/meridian/meridian.toml", "--state-dir", "/var/lib/meridian"]
