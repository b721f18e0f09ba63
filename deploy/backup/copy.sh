#!/bin/sh
# copy.sh DIRECTORY: copies the chart's latest backup out of the cluster, and links it as DIRECTORY/backup.json.gz.
#
# After storing a new backup, it deletes the copies that are older than $KEEP_DAYS (30). It fails, and changes nothing,
# if the backup is damaged, or if there has been no new one for 26 hours.
# $BACKUP_NAMESPACE is the value backup.namespace.
set -eu
directory=${1:?usage: copy.sh DIRECTORY}
umask 077
mkdir -p "$directory"
cd "$directory"
new=$(mktemp .new-XXXXXX)
trap 'rm -f "$new"' EXIT

fail() { echo "copying Chancery's backup: $*" >&2 && exit 1; }
read_secret() {
	kubectl --request-timeout 1m -n "${BACKUP_NAMESPACE:-chancery-backups}" get secret "$1" -o jsonpath="$2"
}
data='{.data.backup\.json\.gz}'

# One request reads the first part and the names of the others, so that all belong to one backup.
latest=$(read_secret chancery-backup-latest "$data"' {.metadata.annotations.chancery\.dev/parts}')
echo "${latest%% *}" | base64 -d >"$new"
for part in ${latest#* }; do
	read_secret "$part" "$data" | base64 -d >>"$new"
done
gzip -t <"$new" || fail "it is damaged or incomplete; take another one"

if cmp -s "$new" backup.json.gz; then
	[ -z "$(find -L backup.json.gz -mmin +1560)" ] ||
		fail "the cluster has had no new one for 26 hours; check the CronJob chancery-backup"
	exit 0
fi
copy=backup-$(date -u +%Y%m%dT%H%M%SZ).json.gz
mv "$new" "$copy"
sync
ln -sf "$copy" backup.json.gz
find . -maxdepth 1 -type f -name 'backup-????????T??????Z.json.gz' -mtime "+${KEEP_DAYS:-30}" -delete
