#!/usr/bin/env bash
# Downloads the plugins of pom.xml with Maven, each into a folder of its own: install-plugins.sh FOLDER
set -euo pipefail
mkdir -p "$1"
for plugin in debezium iceberg; do
    mvn -q -B -ntp -f "$(dirname "$0")/pom.xml" -P "$plugin" dependency:copy-dependencies \
        -DoutputDirectory="$(cd "$1" && pwd)/$plugin" -DexcludeGroupIds=org.slf4j,org.apache.kafka
done
