package backup

import (
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

var (
	oldDomain = pkitest.Must(trust.ParseDomain(domain))
	newDomain = pkitest.Must(trust.ParseDomain("new.example"))
)

// migrating returns the version after d, in a phase of a migration to newDomain.
func migrating(d *document.Document, phase document.Phase) *document.Document {
	d = after(d, "x")
	d.Domains[domain].Rotation = &document.Rotation{
		ID: "m", Kind: document.KindRoot, Phase: phase,
		Migration: &document.Migration{From: domain, To: newDomain.String()},
	}
	return d
}

func migrated(d *document.Document) *document.Document {
	d = migrating(d, document.PhaseRetire)
	d.Domains[domain].Become(oldDomain, newDomain)
	d.Domains[domain].Authorities[0].Domain = ""
	d.Domains[domain].EndRotation("done", time.Now())
	return d
}

func TestRestoreKeepsPublishedTrustDomains(t *testing.T) {
	backup := first()
	aborted := migrating(backup, document.PhaseDistribute)
	aborted.Domains[domain].EndRotation("aborted", time.Now())
	for name, c := range map[string]struct {
		stored *document.Document
		former int
	}{
		"announced": {migrating(backup, document.PhaseDistribute), 0},
		"aborted":   {aborted, 0},
		"issuing":   {migrating(backup, document.PhaseIssue), 1},
		"finished":  {migrated(backup), 1},
	} {
		next := c.stored
		for range 2 {
			next, _, _ = replace(backup, State{Document: next})
			names := next.Names(oldDomain)
			if !slices.Equal(names, []trust.Domain{oldDomain, newDomain}) || len(next.Of(oldDomain).Former) != c.former {
				t.Errorf("%s: trust domains %v, former ones %v", name, names, next.Of(oldDomain).Former)
			}
		}
	}
}

func TestAuditLogWithdrawsALostMigration(t *testing.T) {
	h := history{first(), map[string]string{}}
	h.add(&audit.Record{
		Event:  audit.Admin,
		Detail: "trust migrate start: migration 01 from example.org to new.example, issuing to all identities",
	})
	if names := h.d.Names(oldDomain); len(names) != 2 || len(h.lost) != 1 {
		t.Errorf("trust domains %v, lost %v", names, h.lost)
	}
}
