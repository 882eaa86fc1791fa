#!/bin/sh
# Runs a throw-away OpenSearch. Usage: opensearch.sh INSTALLATION FOLDER PORT
# INSTALLATION is a prefix with conda-forge's package, and FOLDER is empty.
set -eu
home=$1/libexec/opensearch
cd "$2"
mkdir -p logs plugins tmp
cp -R "$home/agent" "$home/bin" "$home/config" .
[ -e lib ] || { cp -Rl "$home/lib" "$home/modules" . 2>/dev/null || cp -R "$home/lib" "$home/modules" .; }
export OPENSEARCH_JAVA_HOME="$1/lib/jvm" OPENSEARCH_TMPDIR="$PWD/tmp"
export OPENSEARCH_JAVA_OPTS='-Xms512m -Xmx512m -XX:TieredStopAtLevel=1'
user=
# OpenSearch refuses to run as root.
if [ "$(id -u)" = 0 ]; then
    chown -R 65534 config logs tmp
    chown 65534 .
    user='setpriv --reuid=65534 --regid=65534 --clear-groups'
fi
exec $user bin/opensearch -Ehttp.port="$3" -Etransport.port=0 -Ediscovery.type=single-node \
    -Ehttp.max_content_length=2mb -Ecluster.routing.allocation.disk.threshold_enabled=false
