package docs

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// TestCopyBackup covers what test/cluster cannot reach: a backup of several parts, damage, and the passing of days.
func TestCopyBackup(t *testing.T) {
	t.Parallel()
	const script = `set -eux
		mkdir bin secrets
		cat >bin/kubectl <<-END
		#!/bin/sh
		base64 -w0 "$PWD/secrets/\$7" || exit
		if [ "\$7" = chancery-backup-latest ]; then printf ' %s' "\$(cat "$PWD/parts")"; fi
		END
		chmod +x bin/kubectl
		PATH=$PWD/bin:$PATH
		backup() { seq "$1" | gzip -n >whole; }
		copies() { test "$(ls -A copies | wc -l)" = $(($1 + 1)); }
		fails() { if "$0" copies 2>error; then exit 1; fi; grep "$1" error; }

		backup 1000
		head -c 100 whole >secrets/chancery-backup-latest
		tail -c +101 whole | split -b 1000 - secrets/part-
		echo $(cd secrets; ls part-*) >parts
		"$0" copies
		cmp whole copies/backup.json.gz
		test "$(stat -Lc %a copies/backup.json.gz)" = 600
		"$0" copies
		copies 1

		old=copies/backup-20200101T000000Z.json.gz
		mv "$(realpath copies/backup.json.gz)" $old
		ln -sf "${old#*/}" copies/backup.json.gz
		touch -d '25 hours ago' $old
		"$0" copies
		touch -d '40 days ago' $old
		fails 'no new one'
		rm secrets/part-aa
		fails damaged
		cmp whole copies/backup.json.gz
		copies 1

		backup 5
		cp whole secrets/chancery-backup-latest
		: >parts
		touch -d '29 days ago' copies/backup-20200102T000000Z.json.gz
		"$0" copies
		cmp whole copies/backup.json.gz
		test ! -e $old
		copies 2`
	cmd := exec.Command("bash", "-c", script, filepath.Join(process.Root(t), "deploy/backup/copy.sh"))
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
