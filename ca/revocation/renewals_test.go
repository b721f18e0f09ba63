package revocation

import (
	"context"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/trust"
)

const (
	keyCompromise = 1
	superseded    = 4
)

// renewal is the request that package csr makes for a caller with a certificate alone.
func renewal(parent *x509.Certificate, ttl time.Duration) ca.Request {
	at := must(ca.AttestationOf(parent))
	if at == nil {
		at = &ca.Attestation{Cluster: "east", Node: "n1", Time: time.Now()}
	}
	at.Ancestry = at.Ancestry.Next(serial(parent))
	return ca.Request{
		ID: must(trust.ParseID(web)), PublicKey: parent.PublicKey, TTL: ttl, Attestation: at,
		Requester: audit.Requester{Cluster: "east", Node: "n1", CredentialID: audit.CertificateID(parent.SerialNumber)},
	}
}

func sign(a *authority.Manager, p *ca.Profile, r ca.Request) *x509.Certificate {
	i := must(a.Signing.Issuer())
	return must(x509.ParseCertificate(must(i.Issue(context.Background(), must(i.Prepare(p, r)))).DER))
}

func (w *singleServer) renew(parent *x509.Certificate, ttl time.Duration) *x509.Certificate {
	return sign(w.authority, w.profile, renewal(parent, ttl))
}

func (r *replica) renew(parent *x509.Certificate, ttl time.Duration) *x509.Certificate {
	return r.logged(sign(r.authority, r.profile, renewal(parent, ttl)))
}

// renewInTurns returns a certificate and its renewals, each from the next of the replicas a, b and c.
func (f *fleet) renewInTurns(steps int) []*x509.Certificate {
	chain := []*x509.Certificate{f.replicas["a"].issue(web, "n1")}
	for i := range steps {
		chain = append(chain, f.replicas[string("bca"[i%3])].renew(chain[i], 0))
	}
	return chain
}

func bySerial(c *x509.Certificate, reason int) document.Revocation {
	return document.Revocation{Predicate: document.Predicate{Serial: serial(c)}, Time: time.Now(), Reason: reason}
}

func (m *Manager) refuses(c *x509.Certificate) bool {
	revoked, _ := m.Set().Certificate(c)
	return revoked
}

func checkClosing(t *testing.T, l *Lists, want ...*x509.Certificate) {
	t.Helper()
	if !slices.Equal(l.Closing, serials(want...)) {
		t.Errorf("closing %d serials, want %d: %q", len(l.Closing), len(want), l.Closing)
	}
}

func TestASerialIsRevokedWithItsRenewalsAndNothingElse(t *testing.T) {
	for _, tc := range []struct{ steps, revoked int }{
		{4, 0}, {9, 3}, {ca.DirectAncestors + 9, ca.DirectAncestors - 1}, {130, ca.DirectAncestors},
	} {
		t.Run(fmt.Sprint(tc), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, "a", "b", "c")
				f.run()
				b := f.replicas["b"]
				chain := f.renewInTurns(tc.steps)
				revoked := append(slices.Clone(chain[tc.revoked:]), b.renew(chain[tc.revoked+1], 0))
				bystanders := append(slices.Clone(chain[:tc.revoked]), b.issue(web, "n1"))
				for i := range 3 { // a later branch from the step before, or from the other token's certificate
					from := bystanders[len(bystanders)-1]
					if i == 0 {
						from = bystanders[max(0, tc.revoked-1)]
					}
					bystanders = append(bystanders, f.replicas[string("abc"[i])].renew(from, 0))
				}
				began := time.Now()
				result := must(b.manager.Revoke(t.Context(), bySerial(chain[tc.revoked], keyCompromise), false))
				if int(result.Count) != len(revoked) {
					t.Errorf("the count is %d, want %d", result.Count, len(revoked))
				}
				f.settled("revoked", revoked...)
				if took := time.Since(began); took > 15*time.Second {
					t.Errorf("that took %s", took)
				}
				for _, name := range []string{"a", "b", "c"} {
					f.replicas[name].end()
					f.open(name).run()
				}
				time.Sleep(10 * time.Second)
				f.settled("after restarts", revoked...)
				for _, r := range f.replicas {
					checkClosing(t, r.last.Load(), revoked...)
					if slices.ContainsFunc(bystanders, r.manager.refuses) || len(r.manager.State().MissingLogs) > 0 {
						t.Errorf("%s refuses a bystander, or misses %q", r.name, r.manager.State().MissingLogs)
					}
				}
			})
		})
	}
}

// The thief's newest certificate is always younger than the status records.
func TestRenewingFastDoesNotOutrunARevocation(t *testing.T) {
	for _, stolen := range []int{1, ca.DirectAncestors + 2} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, "a", "b", "c")
			f.run()
			chain := f.renewInTurns(stolen + 20)
			inFlight := renewal(chain[stolen], 0)
			must(f.replicas["a"].authority.Revoker.Revoke(t.Context(), bySerial(chain[stolen], keyCompromise)))
			for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
				last := chain[len(chain)-1]
				i := slices.IndexFunc([]string{"a", "b", "c"}, func(n string) bool {
					r := f.replicas[n]
					return !r.manager.refuses(last) && r.authority.LogID() != logOf(last)
				})
				if i < 0 {
					break
				} else if time.Since(began) > 10*time.Second {
					t.Fatalf("the thief of step %d still renews at step %d", stolen, len(chain))
				}
				chain = append(chain, f.replicas[string("abc"[i])].renew(last, 0))
			}
			f.settled("the race", chain[stolen:]...)
			c := f.replicas["c"]
			f.settled("a late signature", append(chain[stolen:], c.logged(sign(c.authority, c.profile, inFlight)))...)
		})
	}
}

func logOf(c *x509.Certificate) uint32 { return binary.BigEndian.Uint32(c.SerialNumber.Bytes()) }

// logged moves a certificate's entries from the journal into the log, as a server does every second.
func (r *replica) logged(c *x509.Certificate) *x509.Certificate {
	must(0, r.issuance.Sequence())
	return c
}

func TestRenewalsPastAReplicaThatIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, "a", "b", "c")
		f.run()
		chain := f.renewInTurns(5) // a has 0 and 3, b has 1 and 4, and c has 2 and 5
		time.Sleep(time.Second)
		f.replicas["b"].end()
		time.Sleep(3 * statusrecord.HeartbeatInterval)
		a := f.replicas["a"]
		dry := must(a.manager.Revoke(t.Context(), bySerial(chain[0], keyCompromise), true))
		if dry.Count != 2 || len(dry.Unseen) != 2 {
			t.Errorf("the dry run counts %d, and has not seen %q", dry.Count, dry.Unseen)
		}
		must(a.manager.Revoke(t.Context(), bySerial(chain[1], keyCompromise), false))
		f.settled("without b", chain[1], chain[2], chain[3], chain[5])
		if missing := a.manager.State().MissingLogs; len(missing) != 1 || !strings.Contains(missing[0], "replica b") {
			t.Errorf("missing logs: %q", missing)
		}
		if !a.manager.refuses(chain[4]) || a.manager.refuses(chain[0]) {
			t.Error("the renewal that b issued can renew, or the ancestor cannot")
		}
		f.open("b").run()
		f.settled("with b", chain[1:]...)
	})
}

// An admin's refreshed certificate has no attestation, so only the log links it to the one before.
func TestRenewalsWithoutAnAncestryAreFollowedThroughTheLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, "a", "b", "c")
		f.run()
		chain := []*x509.Certificate{f.replicas["a"].issue(web, "n1")}
		for i, name := range "abbacbca" {
			r := renewal(chain[i], 0)
			r.Attestation = nil
			chain = append(chain, sign(f.replicas[string(name)].authority, f.profile, r))
		}
		must(f.replicas["c"].revoke(document.Predicate{Serial: serial(chain[1])}))
		f.settled("revoked", chain[1:]...)
	})
}

func TestASupersededSerialSparesItsSuccessorUntilItIsReportedStolen(t *testing.T) {
	w := start(t, true)
	old := w.issue(web, "n1")
	successor := w.renew(old, 0)
	first := must(w.manager.Revoke(t.Context(), bySerial(old, superseded), false))
	w.expect("superseded", []*x509.Certificate{old}, []*x509.Certificate{successor})
	checkClosing(t, w.last())
	if first.Count != 1 || w.manager.refuses(successor) {
		t.Errorf("the count is %d, or the successor cannot renew", first.Count)
	}
	second := must(w.manager.Revoke(t.Context(), bySerial(old, keyCompromise), false))
	w.expect("stolen", []*x509.Certificate{old, successor}, nil)
	checkClosing(t, w.last(), old, successor)
	third := must(w.manager.Revoke(t.Context(), bySerial(old, superseded), false))
	if second.Count != 2 || second.Revocation == first.Revocation || third.Revocation != first.Revocation {
		t.Errorf("got %+v, %+v and %+v", first, second, third)
	}
	w = w.restart()
	checkClosing(t, w.refresh(), old, successor)
}

// An expired bundle without renewals is made unreadable, so that a search which reads it fails.
func TestRenewalsOfExpiredCertificatesStayRevoked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := start(t, true)
		w.fill(66)
		chain := []*x509.Certificate{w.issue(web, "n1")}
		for i := range ca.DirectAncestors + 8 {
			chain = append(chain, w.renew(chain[i], 0))
		}
		live := w.renew(chain[len(chain)-1], 24*time.Hour)
		w.fill(2)
		time.Sleep(5 * time.Hour)
		w.index()
		bundle := filepath.Join(w.replica.IssuanceDir, issuelog.BundlePath(40, issuelog.TileWidth))
		must(0, os.WriteFile(bundle, []byte("x"), 0o600))

		stolen := chain[ca.DirectAncestors:]
		for _, dryRun := range []bool{true, false} {
			r := must(w.manager.Revoke(t.Context(), bySerial(stolen[0], keyCompromise), dryRun))
			if r.Count != 1 || r.Certificates[0].Serial != serial(live) || r.Delayed != nil {
				t.Errorf("dry run %t: got %+v", dryRun, r)
			}
		}
		for range 2 {
			time.Sleep(9 * time.Hour)
			w.revoke(document.Predicate{Serial: serial(w.issue(db, "n1"))}) // which removes old revocations
			w.expect("later", []*x509.Certificate{live}, nil)
			for _, c := range append(stolen, live) {
				if !slices.Contains(w.last().Closing, serial(c)) {
					t.Fatalf("the connections of %s stay open", serial(c))
				}
			}
			w = w.restart()
			w.refresh()
			w.expect("after a restart", []*x509.Certificate{live}, chain[:ca.DirectAncestors])
		}
	})
}

func TestARevocationOutlastsTheLongestRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		long := must(ca.NewProfile("workload", ca.ProfileConfig{MaxTTL: "72h"}))
		w := start(t, true, func(c *authority.Config) { c.Profiles = []*ca.Profile{long} })
		stolen := w.issue(web, "n1")
		w.revoke(document.Predicate{Serial: serial(stolen)})
		late := sign(w.authority, long, renewal(stolen, 72*time.Hour)) // as a replica does that has not heard of it
		must(0, w.issuance.Sequence())
		time.Sleep(time.Until(late.NotAfter) - time.Minute)
		w.revoke(document.Predicate{Serial: "abcd"})
		w.expect("at the end", []*x509.Certificate{late}, nil)
	})
}

func TestRenewalsAreRevokedWhenTheirAncestorsHaveLeftTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := start(t, true)
		w.issue(db, "n1") // flushes the issuer's entries, which keep their bundle
		w.fill(1)
		stolen := w.issue(web, "n1")
		middle := w.renew(stolen, 0)
		w.fill(1)
		live := w.renew(middle, 24*time.Hour)
		w.fill(1)
		time.Sleep(5 * time.Hour)
		must(0, w.issuance.Maintain(t.Context(), issuelog.Retention{Entries: time.Hour}, time.Now()))
		w.revoke(document.Predicate{Serial: serial(stolen)})
		w.expect("pruned", []*x509.Certificate{live}, nil)
		checkClosing(t, w.last(), stolen, live) // without middle, whose serial is lost
	})
}

func TestRenewalsAreRefusedWithoutALog(t *testing.T) {
	w := start(t, false)
	stolen := w.issue(web, "n1")
	renewed := w.renew(w.renew(stolen, 0), 0)
	w.revoke(document.Predicate{Serial: serial(stolen)})
	if !w.manager.refuses(renewed) {
		t.Error("the renewal can renew")
	}
}

func TestOneThiefCannotFillClosing(t *testing.T) {
	w := start(t, true)
	flooded := w.issue(web, "n1")
	other := w.issue(web, "n1")
	renewed := w.renew(other, 0)
	flood := make([]audit.Record, maxClosing)
	for i := range flood {
		flood[i] = audit.Record{
			Time: time.Now(), Event: audit.Intent, Serial: fmt.Sprintf("7e%06x", i), SPIFFEID: web,
			NotAfter: new(time.Now().Add(2 * time.Hour)), Requester: renewal(flooded, 0).Requester,
		}
	}
	must(0, w.issuance.Write(flood))
	w.revoke(document.Predicate{Serial: serial(flooded)})
	w.revoke(document.Predicate{Serial: serial(other)})
	closing := w.last().Closing
	absent := func(serial string) bool { return !slices.Contains(closing, serial) }
	if len(closing) != maxClosing || slices.ContainsFunc(serials(flooded, other, renewed), absent) {
		t.Errorf("closing %d serials, or one is absent", len(closing))
	}
}
