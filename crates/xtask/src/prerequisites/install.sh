# Installs the packages in the arguments, as root. The tests start their own servers, so no service
# starts, and new services are disabled. Services that existed before keep their state.
set -eu
export PATH="$PATH:/usr/sbin:/sbin" DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
policy=/usr/sbin/policy-rc.d

services() { ls -d /etc/init.d/* /etc/systemd/system/*.wants/* 2>/dev/null || true; }

clean_up() {
    rm -f $policy
    if [ -e $policy.millstream ]; then mv $policy.millstream $policy; fi
    for service in $(services | grep -vxF "$before"); do
        case $service in
            /etc/init.d/*) update-rc.d "${service##*/}" disable ;;
            *) rm -f "$service" ;;
        esac
    done
}

before=$(services)
# The machine's own policy may allow services to start. A killed run has saved it already.
if [ -e $policy ] && ! grep -q millstream $policy; then mv $policy $policy.millstream; fi
trap clean_up EXIT
trap 'exit 1' HUP INT TERM
printf '#!/bin/sh\n# Temporary, from the tests of millstream.\nexit 101\n' > $policy
chmod 755 $policy

# One unreachable repository fails the update, although the others may have the packages.
apt-get -qq update || true
# Without --no-remove, MariaDB would replace an installed MySQL.
apt-get -q install -y --no-install-recommends --no-remove "$@"
