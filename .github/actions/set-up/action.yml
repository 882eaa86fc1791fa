name: set-up
description: Prepares a hosted ubuntu-24.04 runner for `cargo xtask test --install`, which installs the servers and clients.

runs:
  using: composite
  steps:
    # The builds and clients need about 20 GB, and a runner guarantees 14.
    - name: Free disk space
      shell: bash
      run: |
        sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /usr/share/swift /opt/hostedtoolcache/CodeQL
    # Ubuntu restricts user namespaces, in which the tests of `--full` make their networks and small disks.
    - name: Allow user namespaces
      shell: bash
      run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
    - name: Remove the runner's MySQL, which conflicts with MariaDB
      shell: bash
      run: |
        sudo apt-get -q update
        sudo DEBIAN_FRONTEND=noninteractive apt-get -q purge -y '?and(?installed,?name("^mysql-(server|client)"))'
        sudo rm -rf /var/lib/mysql
    - name: Install the Rust of rust-toolchain.toml
      shell: bash
      run: rustup toolchain install
    - uses: actions/setup-python@v5
      with:
        python-version-file: .python-version
    - uses: actions/setup-node@v4
      with:
        node-version: "26"
    - uses: actions/setup-go@v5
      with:
        go-version: "1.27"
        cache: false
    - uses: actions/setup-java@v4
      with:
        distribution: temurin
        java-version: "25"
    - name: Install Maven
      shell: bash
      run: |
        version=3.10.3
        curl -fsS "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$version/apache-maven-$version-bin.tar.gz" | tar -xzC "$RUNNER_TEMP"
        echo "$RUNNER_TEMP/apache-maven-$version/bin" >> "$GITHUB_PATH"
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
