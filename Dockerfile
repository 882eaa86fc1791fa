# syntax=docker/dockerfile:1
# Build: docker build -t millstream .
# Run:   see docs/operating/install.md
FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/source/target \
    cargo build --release -p millstream-cli && cp target/release/millstream /usr/local/bin/

FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/* \
    && useradd --system --uid 10001 --no-create-home millstream && install -d -o millstream /data
COPY --from=build /usr/local/bin/millstream /usr/local/bin/
USER millstream
VOLUME /data
EXPOSE 9092 9080
ENTRYPOINT ["millstream"]
CMD ["serve", "--data-dir", "/data"]
