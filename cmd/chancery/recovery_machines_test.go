package main

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
)

// TestRestoreNamesWhatItDrops restores one export over the store that has later changes, and then into an empty one.
func TestRestoreNamesWhatItDrops(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a server and agents: not under -short")
	}
	t.Parallel()
	s := initialized(t, "")
	server := s.serve()
	admin := func(command string) string { return s.sh("chancery " + command + " -c server.yaml") }
	join := func(name string) {
		s.until("a join token for "+name, func() bool {
			_, err := s.try("umask 077; chancery join-token create -c server.yaml --name " + name + " >token")
			return err == nil
		}, server.out.String)
		s.sh("chancery join --force --token-file token --state-dir " + name)
	}
	expect := func(out string, wants ...string) {
		t.Helper()
		for _, want := range wants {
			if !strings.Contains(out, want) {
				t.Errorf("the output lacks %q:\n%s", want, out)
			}
		}
	}
	const restore = "state import backup.json --as test --confirm cluster.local"
	join("early")
	join("stolen")
	admin("registration create --id /deleted --machine early --selector uid:1")
	deleted := strings.TrimSpace(s.sh("chancery registration list -c server.yaml | awk '/deleted/ {print $1}'"))
	admin("revoke " + revoked + "pardoned --wait 0s")
	admin("state export -o backup.json")
	join("late")
	admin("machine evict stolen")
	admin("registration delete " + deleted)
	admin("registration create --id /created --machine early --selector uid:2")
	created := strings.TrimSpace(s.sh("chancery registration list -c server.yaml | awk '/created/ {print $1}'"))
	admin("registration update " + created + " --selector uid:3")
	admin("restore " + revoked + "pardoned")
	admin("revoke " + revoked + "thief --wait 0s")
	server.stop()
	lost := []string{
		"lost: the enrollment of machine late: enroll it again", "(/created): create it again",
		"lost: the deletion of registration " + deleted, "lost: the restoration of " + revoked + "pardoned",
	}
	expect(admin(restore), append(lost, "kept: the eviction of machine stolen",
		"kept: the revocation of "+revoked+"thief")...)

	t.Log("status names the dropped machine, and not the evicted one")
	server = s.serve()
	expect(admin("revoke list"), revoked+"thief")
	for _, name := range []string{"stolen", "late"} {
		agent := s.start("agent", "--state-dir", name, "--socket", s.path(name+".sock"), "--metrics", "127.0.0.1:0")
		s.until(name+" is refused", func() bool { return strings.Contains(agent.out.String(), "MACHINE_NOT_ENROLLED") },
			agent.out.String)
		agent.kill()
	}
	status, _ := s.try("chancery status -c server.yaml")
	expect(status, "machine.unknown", "does not have them: late\n")
	join("late")
	if status, _ := s.try("chancery status -c server.yaml"); strings.Contains(status, "machine.unknown") {
		t.Errorf("after it has enrolled again:\n%s", status)
	}
	admin("rotate start --root --reason compromised")
	server.stop()
	expect(admin(restore+" --dry-run"), "kept: the taint of root", "kept: the roots, issuers")

	t.Log("without the store, the audit log has the changes, also once it is rotated")
	log, err := audit.Open(s.path("audit.jsonl"))
	if err == nil {
		err = log.MaintainAt(1, 0, time.Now())
		log.Close()
	}
	if info, statErr := os.Stat(s.path("audit.jsonl")); err != nil || statErr != nil || info.Size() > 0 {
		t.Fatalf("rotating the audit log: %v, %v", err, statErr)
	}
	s.sh("rm store/*")
	out := admin(restore)
	expect(out, append(lost, "lost: the eviction of machine stolen", "lost: the revocation of "+revoked+"thief",
		"lost: the rotation of a COMPROMISED key")...)
	if strings.Contains(out, "machine early") || strings.Contains(out, created) {
		t.Errorf("a machine of the export or a replaced registration is listed:\n%s", out)
	}

	t.Log("status reports the stolen root, and the printed command starts to replace it")
	server = s.serve()
	status, _ = s.try("chancery status -c server.yaml")
	expect(status, "authority.tainted", "the active issuer is under it")
	admin("rotate start --root --reason compromised")
}
