package authority

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// TestD22IssuerIsPreparedBeforeItSigns checks that a successor is prepared halfway through an issuer's lifetime. It
// starts signing once every holder of a valid leaf has had time to get its CRL, or sooner if the old issuer is about to
// expire.
func TestD22IssuerIsPreparedBeforeItSigns(t *testing.T) {
	c := setup(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	k := openAsLeader(t, c)
	first := k.Signing.issuer.Load()
	begin := first.Chain()[0].NotBefore
	const day = 24 * time.Hour
	at := func(since time.Duration, want document.AuthorityState, signers int) {
		t.Helper()
		k.Renewer.reconcile(t.Context(), begin.Add(since))
		next := k.Document().Prepared(c.Domain)
		switch {
		case want == "" && next != nil, want == document.StatePrepared && next == nil:
			t.Errorf("after %s the document has the prepared issuer %+v", since, next)
		case want == document.StateActive && (next != nil || k.Signing.issuer.Load().SKI() == first.SKI()):
			t.Errorf("after %s the old issuer signs", since)
		case want != document.StateActive && k.Signing.issuer.Load() != first:
			t.Errorf("after %s another issuer signs", since)
		}
		all, err := k.CRLs.Signers(t.Context())
		if err != nil || len(all) != signers {
			t.Errorf("after %s there are %d CRL signers (%v), want %d", since, len(all), err, signers)
		}
		for _, s := range all {
			if s.Issuer == nil {
				t.Errorf("after %s issuer %s signs no CRL: %v", since, s.ID, s.Why)
			}
		}
	}
	at(3*day, "", 1)
	at(4*day, document.StatePrepared, 2)
	prepared := k.Document().Prepared(c.Domain).ID
	at(2*time.Minute, document.StatePrepared, 2) // its creation time is the real time, not the one passed to Renewer.reconcile
	if again := k.Document().Prepared(c.Domain).ID; again != prepared {
		t.Error("another one was prepared")
	}
	k = openAsLeader(t, c) // a restart in between
	first = k.Signing.issuer.Load()
	if k.Activator.due(k.Document().Prepared(c.Domain), first.Certificate(), time.Now().Add(23*time.Hour)) || !k.Activator.due(k.Document().Prepared(c.Domain), first.Certificate(), time.Now().Add(25*time.Hour)) {
		t.Error("it should sign a day after it was prepared, which is the longest life of a leaf")
	}
	k.Activator.running = time.Now().Add(25*time.Hour - time.Minute)
	if created := time.Now(); k.Activator.due(k.Document().Prepared(c.Domain), first.Certificate(), created.Add(25*time.Hour)) || !k.Activator.due(k.Document().Prepared(c.Domain), first.Certificate(), created.Add(25*time.Hour+2*time.Minute)) {
		t.Error("a day after it was prepared, and a minute after a start, it should wait for agents to be back")
	}
	k.Activator.running = time.Time{}
	announced := ""
	failure := errors.New("the issuance log cannot be read")
	k.Activator.Announce(func(context.Context) error { announced = k.Signing.issuer.Load().SKI(); return failure })
	k.Renewer.reconcile(t.Context(), time.Now().Add(25*time.Hour))
	if k.Signing.issuer.Load() != first {
		t.Error("it signs, though its CRL is not out")
	}
	at(6*day+12*time.Hour, document.StateActive, 2) // the old issuer is about to expire
	if announced != first.SKI() {
		t.Errorf("its CRL should be announced while the former issuer signs; announced %q", announced)
	}
	if k.Signing.issuer.Load().SKI() != prepared {
		t.Error("it is not the one that was prepared")
	}
	if again := open(t, c); again.Signing.issuer.Load().SKI() != prepared {
		t.Error("after a restart another issuer is in use")
	}
}

// CRL numbers only increase, whichever replica asks. One with a stale document gets no number.
func TestCRLNumbersNeverGoBack(t *testing.T) {
	c := setup(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	var last uint64
	for range 3 {
		k := open(t, c)
		for range 2 {
			seen := k.Document()
			at := time.Now().UTC().Truncate(time.Second)
			if err := k.CRLs.TakeNumber(t.Context(), seen, document.CRL{Number: 1, Time: at, Until: at.Add(time.Hour), Content: "x"}); err != nil {
				t.Fatal(err)
			}
			crl := k.Document().State(c.Domain).LastCRL()
			if crl.Number <= last || !crl.Time.Equal(at) || crl.Content != "x" {
				t.Fatalf("%+v follows %d", crl, last)
			}
			last = crl.Number
			if err := k.CRLs.TakeNumber(t.Context(), seen, document.CRL{}); !errors.Is(err, ErrMoved) {
				t.Errorf("by a document that is over: %v", err)
			}
		}
	}
}

// TestIssuerRetiredByAnOlderVersion checks that an issuer that was stored as retired without its key signs
// no CRL, and is listed as a CRL signer only until its leaves have expired.
func TestIssuerRetiredByAnOlderVersion(t *testing.T) {
	c := setup(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	k := openAsLeader(t, c)
	if err := k.Renewer.renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		renewed time.Duration // time since the renewal
		signers int
	}{{time.Hour, 2}, {25 * time.Hour, 1}} {
		err := k.Change(t.Context(), func(next *document.Document) error {
			as := next.Domains["cluster.local"].Authorities
			for i := range as {
				switch {
				case as[i].State == document.StateRetiring:
					as[i].Retired = nil
					as[i].Key = nil
					as[i].Created = time.Now().Add(-50 * time.Hour)
				case as[i].Kind == document.KindIssuer:
					as[i].Created = time.Now().Add(-tc.renewed)
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		k.cache.evict(func(string) bool { return false })
		all, err := k.CRLs.Signers(t.Context())
		if err != nil || len(all) != tc.signers {
			t.Fatalf("renewed %s ago: %d signers, %v; want %d", tc.renewed, len(all), err, tc.signers)
		}
		if len(all) > 1 && (all[1].Issuer != nil || all[1].Why == nil) {
			t.Errorf("it has no key, and signs: %+v", all[1])
		}
	}
}
