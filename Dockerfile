# syntax=docker/dockerfile:1
# Build: docker build -t millstream .
# Run:   see docs/operating/install.md

# The release workflow replaces this stage with the content of its Debian packages.
FROM rust:1.100-bookworm AS build
ARG TARGETARCH
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/source/target \
    cargo build --release -p millstream-cli && install -D target/release/millstream /$TARGETARCH/usr/bin/millstream

FROM debian:bookworm-slim
ARG TARGETARCH
# Any uid can write to /data. The link makes it the default data folder of every command.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates tini && rm -rf /var/lib/apt/lists/* \
    && useradd --system --uid 10001 --no-create-home millstream \
    && install -d -o millstream -m 1777 /data && ln -s data /millstream-data
COPY --from=build /$TARGETARCH/usr/ /usr/
ENV HOME=/tmp MILLSTREAM_IN_CONTAINER=true
USER 10001
VOLUME /data
EXPOSE 9092 9080 5432
# As process 1, tini passes on signals and reaps orphans.
ENTRYPOINT ["tini", "--", "millstream"]
CMD ["serve"]
