package main

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/audit"
)

func TestTheAuditLogSaysWhatChanged(t *testing.T) {
	t.Parallel()
	s := initialized(t, "")
	s.serve()
	token := strings.Fields(s.says("join-token create --name vm1", 0, "chjoin1_"))
	secret := token[slices.IndexFunc(token, func(word string) bool { return strings.HasPrefix(word, "chjoin1_") })]
	s.says("revoke spiffe://cluster.local/web --reason keyCompromise", 0, "")
	s.says("restore spiffe://cluster.local/other", 1, "not revoked")
	s.says("revoke spiffe://cluster.local/chancery/server", 1, "")
	s.says("machine evict ghost", 1, "")
	s.says("machine evict "+secret, 1, "")
	s.says("revoke list", 0, "")
	if err := os.Rename(s.path("audit.jsonl"), s.path("audit.jsonl.1")); err != nil {
		t.Fatal(err)
	}
	s.says("config reload", 0, "")
	s.says("log events --event enrolled", 2, "was moved away")

	out := s.says("log events --event admin -o json", 0, `\\"reason\\":\\"keyCompromise\\"`)
	var got []string
	for line := range strings.Lines(out) {
		var event struct{ Record audit.Record }
		if err := json.Unmarshal([]byte(line), &event); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		got = append(got, event.Record.Action+"|"+event.Record.Target+"|"+event.Record.Outcome)
	}
	rest := got
	for _, want := range []string{
		"InitAuthority|cluster.local|pending", "InitAuthority|cluster.local|succeeded",
		"CreateJoinToken|vm1|pending", "CreateJoinToken|vm1|succeeded",
		"Revoke|spiffe://cluster.local/web|pending", "Revoke|spiffe://cluster.local/web|succeeded",
		"Restore|spiffe://cluster.local/other|pending", "Restore|spiffe://cluster.local/other|failed",
		"Revoke||failed", "EvictMachine|ghost|pending", "EvictMachine|ghost|failed", "ListRevocations||read",
	} {
		i := slices.Index(rest, want)
		if i < 0 {
			t.Fatalf("%q is missing or out of order: %q", want, got)
		}
		rest = rest[i+1:]
	}
	if strings.Contains(out, secret[:20]) {
		t.Errorf("the audit log has the join token:\n%s", out)
	}
}
