# Makes a draft release from a tag. It publishes nothing: CONTRIBUTING.md lists the owner's steps.
name: release
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  dist:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v4
        with:
          node-version: "26"
      - run: rustup toolchain install
      - name: Compare the tag with the version
        run: |
          version=$(cargo metadata --no-deps --format-version 1 | jq -r '.packages[] | select(.name == "millstream-cli").version')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "The tag is $GITHUB_REF_NAME, but Cargo.toml has $version. Tag the commit that raises the version."
            exit 1
          fi
      # A binary needs the glibc that it was linked with. This image has Debian 11's, and a C compiler.
      - name: Build on Debian 11
        if: runner.os == 'Linux'
        run: |
          docker run --rm --user "$(id -u):$(id -g)" --volume "$PWD:/source" --workdir /source \
            --volume "$(rustc --print sysroot):/rust:ro" --env PATH=/rust/bin:/usr/bin:/bin --env CARGO_HOME=/tmp/cargo \
            buildpack-deps:bullseye cargo build --locked --release --package millstream-cli
      - name: Build on macOS
        if: runner.os == 'macOS'
        env:
          # The version in the wheel's tag. Without it, the C code is built for the runner's version.
          MACOSX_DEPLOYMENT_TARGET: "11.0"
        run: cargo build --locked --release --package millstream-cli
      - run: cargo xtask dist --binary target/release/millstream
      - name: Run the demo from the archive on Debian 11
        if: runner.os == 'Linux'
        run: |
          docker run --rm --volume "$PWD/target/package:/package:ro" --workdir /root debian:11 \
            sh -c 'tar --strip-components=1 -xzf /package/*.tar.gz && ./millstream demo'
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.runner }}
          path: target/package
          compression-level: 0
          if-no-files-found: error

  image:
    needs: dist
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: dist-ubuntu-*
          path: target/artifacts
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - name: Build the image from the released binaries, and run the demo in it
        run: |
          mkdir target/trees
          for architecture in amd64 arm64; do
            dpkg-deb --extract target/artifacts/*/*_"$architecture".deb "target/trees/$architecture"
          done
          version=${GITHUB_REF_NAME#v}
          build() { docker buildx build --build-context build=target/trees --tag "millstream:$version" "$@" .; }
          build --load
          docker run --rm "millstream:$version" demo
          build --platform linux/amd64,linux/arm64 --output "type=oci,dest=target/millstream-$version-image.tar"
      - uses: actions/upload-artifact@v4
        with:
          name: image
          path: target/millstream-*-image.tar
          compression-level: 0
          if-no-files-found: error

  draft:
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          path: target/artifacts
      - name: Merge the files and their checksums
        run: |
          mkdir target/files
          # Both Linux jobs make the same chart.
          for folder in target/artifacts/dist-*; do
            (cd "$folder" && sha256sum --check SHA256SUMS)
            cp "$folder"/millstream* target/files
          done
          cp target/artifacts/image/* target/files
          (cd target/files && sha256sum millstream* > SHA256SUMS)
      - name: Create the draft, with this version's section of the changelog
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk -v version="${GITHUB_REF_NAME#v}" '/^## / { wanted = $2 == version; next } wanted' CHANGELOG.md > target/notes.md
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file target/notes.md target/files/*
