# shellcheck shell=bash
# Checks the Debian package in a fresh root.
# shellcheck source=tests/packages/lib.sh
source tests/packages/lib.sh

# The highest exposure that `systemd-analyze security` may report, out of 100.
readonly EXPOSURE_MAX=20

as_root() {
    buildah run --isolation chroot --env DEBIAN_FRONTEND=noninteractive --volume "$DIST:/dist:ro" "$container" -- "$@"
}

unit_setting() {
    sed -n "s/^$1=//p" "$unit"
}

# copy_has ITEMS: checks the rows in the target database.
copy_has() {
    test "$(in_network psql reports -Atc "SELECT string_agg(item, ',' ORDER BY id) FROM orders")" = "$1"
}

package=$(DPKG_DEB_COMPRESSOR_TYPE=none packaging/debian/build "$DIST" 2>"$LOGS/build.log") || fail "the build failed"
package=/dist/${package##*/}
create_base_image
create_container "$BASE_IMAGE"
unit=$root/lib/systemd/system/connect-node.service
logged apt as_root apt-get update
expect "the package installs" logged apt as_root apt-get install -y --no-install-recommends "$package"
expect "it has the licence notices" has_notices "$root/usr/share/doc/connect-node"
expect "it has a man page" grep -qx /usr/share/man/man1/connect-node.1.gz "$root/var/lib/dpkg/info/connect-node.list"
expect "it has shell completions" test -s "$root/usr/share/bash-completion/completions/connect-node"
expect "it has the alert rules" test -s "$root/usr/share/connect-node/monitoring/alerts.yml"
expect "it has the dashboard" test -s "$root/usr/share/connect-node/monitoring/dashboard.json"
expect "only root and the service can read the settings" \
    test "$(as_root stat -c '%U:%G %a' /etc/connect-node)" = "root:connect-node 750"
expect "systemd accepts the unit" test -z "$(systemd-analyze verify --root "$root" --recursive-errors no "$unit" 2>&1)"
expect "the unit is hardened" logged security systemd-analyze security --offline true --threshold "$EXPOSURE_MAX" "$unit"

sed -i 's/^#\(.*replication.factor=1\)$/\1/' "$root/etc/connect-node/worker.properties"
expect "an upgrade succeeds" logged apt as_root dpkg --install "$package"
expect "it keeps the settings" grep -q '^config.storage.replication' "$root/etc/connect-node/worker.properties"

# These containers have the user, the directories and the read-only file system that the unit specifies.
state=/var/lib/$(unit_setting StateDirectory)
buildah config --user "$(unit_setting User):$(unit_setting Group)" --workingdir "$(unit_setting WorkingDirectory)" \
    "$container"
logged commit buildah commit "$container" localhost/debian-package
buildah config --user root "$container"
sandbox=(--bind "$root$state" "$state" --perms 1777 --tmpfs /tmp --remount-ro /)
create_network
start_container quickstart localhost/debian-package "${sandbox[@]}" -- connect-node quickstart --once
expect "the service's user can run the quickstart" finish quickstart

start_kafka
read -ra command < <(unit_setting ExecStart)
start_container worker localhost/debian-package "${sandbox[@]}" -- "${command[@]}"
expect "the unit's command starts a worker" eventually worker http "$REST/health"
expect "it serves the web UI" logged ui http --output /dev/null "$REST/ui/app.js"
expect "it does not run as root" test "$(stat -c %u "/proc/$(container_pid worker)")" != 0

start_postgres shop app test-password -c wal_level=logical
logged psql in_network createdb reports
logged psql in_network psql --command "CREATE TABLE orders (id int PRIMARY KEY, item text);
    INSERT INTO orders VALUES (1, 'pen'), (2, 'cup')"
start_container replicate localhost/debian-package "${sandbox[@]}" --setenv PGPASSWORD "$PGPASSWORD" \
    -- connect-node replicate --yes postgres://app@postgres/{shop,reports}
expect "it copies a database" finish replicate
expect "the copy has the existing rows" copy_has pen,cup

logged psql in_network psql --command "DELETE FROM orders WHERE id = 1; INSERT INTO orders VALUES (3, 'ink')"
expect "the copy follows changes" eventually worker copy_has cup,ink
expect "the worker stops gracefully" stop_container worker

expect "the package can be purged" logged apt as_root dpkg --purge connect-node
expect "that removes the settings" test ! -e "$root/etc/connect-node"
expect "that keeps the data" test -d "$root$state/connect-node-quickstart"
