package kuma

import (
	"fmt"
	"testing"
)

// TestMigrationChangesNoDecision tries every valid beginning of several IDs, in each kind of match.
func TestMigrationChangesNoDecision(t *testing.T) {
	everybody := id("Prefix", "old") + "," + id("Prefix", "old.partner") + "," + id("Prefix", "new.partner")
	for _, whole := range []string{"old/ns/a/sa/b", "old/job", "new/job", "new.partner/job"} {
		for end := 1; end <= len(whole); end++ {
			for _, form := range []string{"allow: [%s]", "allow: [" + everybody + "], deny: [%s]"} {
				for _, kind := range []string{"Exact", "Prefix"} {
					text := mtp("m", rules(fmt.Sprintf(form, id(kind, whole[:end]))))
					if parse(t, text)[0].Errors == nil {
						checkMigration(t, httpbin+text, whole[0] == 'n')
					}
				}
			}
		}
	}
}

func checkMigration(t *testing.T, text string, mayBreak bool) {
	in := func(domains ...string) *Mesh { return compile(t, text, func(in *Input) { in.TrustDomains = domains }) }
	denies := func(m *Mesh, id string) bool { return m.decided[0].DecideAtEgress(everyone + id).Deny }
	before := in("old")
	if breaks := before.MigrationBreaks("new"); breaks != nil {
		if !mayBreak {
			t.Errorf("%s: %q", text, breaks)
		}
		return
	}
	formerly := map[string]string{"old": "old", "new": "old", "old.partner": "old.partner", "new.partner": "new.partner"}
	for _, after := range []*Mesh{in("old", "new"), in("new", "old")} {
		for is, was := range formerly {
			for _, path := range []string{"/ns/a/sa/b", "/ns/ab/sa/c", "/job", "/job/1"} {
				if denies(after, is+path) != denies(before, was+path) {
					t.Errorf("%s: the decision for %s changes", text, is+path)
				}
			}
		}
	}
}
