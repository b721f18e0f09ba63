package main

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/trust"
)

// failsWith runs a script that must fail, and returns its output, which must contain each text.
func (s *site) failsWith(script string, texts ...string) string {
	s.t.Helper()
	out, err := s.try(script)
	for _, text := range texts {
		if err == nil || !strings.Contains(out, text) {
			s.t.Errorf("%s: want a failure with %q, got %v:\n%s", script, text, err, out)
		}
	}
	return out
}

func TestEditedTrustDomainChangesNothingAndCanBeUndone(t *testing.T) {
	t.Parallel()
	const edit, undo = "sed -i s/cluster.local/corp.example/ server.yaml", "sed -i s/corp.example/cluster.local/ server.yaml"
	advice := []string{"set trustDomain back to cluster.local", "chancery trust migrate plan --to corp.example"}
	s := initialized(t, "")
	server := s.serve()
	s.sh(edit)
	if out := s.failsWith("chancery doctor -c server.yaml", advice...); strings.Contains(out, "both names work") {
		t.Error(out)
	}
	s.sh("chancery trust migrate plan --to corp.example -c server.yaml")
	server.stop()
	for _, prepare := range []string{"true", "rm state.mark; chancery replica forget server -c server.yaml"} {
		s.sh(prepare)
		const files = "cksum roots.pem log/checkpoint; ls . log; cat state.mark || true"
		before := s.sh(files)
		for _, command := range []string{"server", "authority init", "authority csr", "doctor --offline"} {
			out := s.failsWith("timeout 60 chancery "+command+" -c server.yaml", advice...)
			if strings.Contains(out, "replica forget") || strings.Count(strings.ToLower(out), "critical  ") > 1 {
				t.Errorf("%s gives other advice too:\n%s", command, out)
			}
		}
		if after := s.sh(files); after != before {
			t.Errorf("the files changed from\n%s\nto\n%s", before, after)
		}
	}
	s.sh(undo)
	s.serve().stop()

	// A stored mark of the right document may have the wrong name.
	sealer, err := keys.LoadSealer(s.path("secret/state.key"))
	right, _ := trust.ParseDomain("cluster.local")
	wrong, _ := trust.ParseDomain("corp.example")
	if err != nil {
		t.Fatal(err)
	}
	mark, err := replica.ReadHighWaterMark(s.path("state.mark"), right, sealer)
	if err := errors.Join(err, replica.WriteHighWaterMark(s.path("state.mark"), wrong, sealer, mark)); err != nil {
		t.Fatal(err)
	}
	if out, _ := s.try("chancery doctor --offline -c server.yaml"); strings.Contains(out, "mark.unusable") {
		t.Error(out)
	}
	s.serve().stop()
	s.sh("grep -q cluster.local state.mark")
}

func TestCommandsOfRootKeepTheOwnerOfTheState(t *testing.T) {
	testenv.NeedRoot(t)
	t.Parallel()
	const user = 54321
	s := newSite(t, "{sqlite: lib/state.db, sealingKey: secret/state.key}")
	s.sh(`install -d -m 700 -o 54321 -g 54321 lib machine; (umask 077; echo correct horse battery staple >passphrase)
		sed -i 's|^auditLog: |&store/|; s|^issuanceLog: |&srv/|' server.yaml
		echo 'keys: {dir: lib/keys, passphraseFile: passphrase}' >>server.yaml`)
	check := func(after string) {
		t.Helper()
		for _, dir := range []string{"lib", "machine", "srv", "store", "secret"} {
			filepath.WalkDir(s.path(dir), func(path string, entry fs.DirEntry, err error) error {
				if err != nil || path == s.path("store") || path == s.path("secret") { // root made these two
					return nil
				}
				if info, err := entry.Info(); err == nil && info.Mode().Type() != fs.ModeSocket {
					if id, _ := sys.IDOf(info); id.UID != user || id.GID != user {
						t.Fatalf("after %s, %s belongs to %d:%d", after, path, id.UID, id.GID)
					}
				}
				return nil
			})
		}
	}
	s.sh("chancery authority init -c server.yaml")
	check("init")
	server := s.serve()
	s.sh(`chancery join --state-dir machine "$(chancery join-token create --name db -c server.yaml)"`)
	s.write("agent.yaml", "{machine: {stateDir: machine}, socket: agent.sock, metrics: '127.0.0.1:0'}")
	agent := s.start("agent", "-c", "agent.yaml")
	s.until("the agent has state", func() bool { _, err := s.try("ls machine/agent.*"); return err == nil }, agent.out.String)
	agent.stop()
	s.sh("chancery state reseal -c server.yaml")
	server.kill() // leaves SQLite's side files
	s.sh("ls lib/state.db-wal lib/keys/* srv/log/checkpoint")
	check("the server and the agent")
	for _, script := range []string{
		"chancery doctor -c server.yaml || true",
		"rm lib/state.db.lock store/audit.jsonl; chancery state export -c server.yaml -o backup.json",
		"rm lib/state.db.lock; chancery authority show -c server.yaml",
		"rm lib/state.db.lock; chancery replica forget server -c server.yaml",
		"rm lib/roots.pem; ! chancery authority init -c server.yaml; ls lib/roots.pem",
		"rm lib/state.*; chancery state import -c server.yaml backup.json --as root --confirm cluster.local",
	} {
		s.sh(script)
		check(script)
	}
	s.sh(`test "$(stat -c %u backup.json)" = 0`)

	// doctor names the files that belong to root.
	left := []string{"lib/state.db", "lib/state.db.lock", "lib/admin.sock.lock", "srv/log/journal.0", "srv/log/tile"}
	s.sh("chown 54321 passphrase; mkdir -p -m 700 srv/log/tile; chown 0 " + strings.Join(left, " "))
	out := s.failsWith("chancery doctor --offline -c server.yaml", "file.owner")
	for _, name := range left {
		if !strings.Contains(out, s.path(name)+" is owned by root") {
			t.Errorf("doctor does not name %s:\n%s", name, out)
		}
	}
	if strings.Count(out, " is owned by ") != len(left) {
		t.Errorf("doctor names other files too:\n%s", out)
	}
	s.sh("chown 0 machine/machine.json")
	s.failsWith("chancery doctor --offline -c agent.yaml", "machine.json is owned by root")
}
