package rotate

import (
	"context"
	"crypto"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
)

type wants ca.KeyType

func (w wants) Error() string   { return "use " + string(w) }
func (w wants) KeyType() string { return string(w) }

func TestRotatorGeneratesTheKeyTypeThatTheIssuerWants(t *testing.T) {
	a := newAuthority(t, time.Hour)
	var sent, wanted []ca.KeyType // wanted has the type for each request; the last one repeats
	config := RotatorConfig{ID: a.id(), Logger: slog.New(slog.DiscardHandler)}
	config.Issue = func(ctx context.Context, key crypto.Signer) (Issued, error) {
		have, _ := ca.TypeOf(key.Public())
		want := wanted[min(len(sent), len(wanted)-1)]
		if sent = append(sent, have); have != want {
			return Issued{}, wants(want)
		}
		return a.issue(ctx, key)
	}
	type types = []ca.KeyType
	k := NewRotator(config)
	renew := func(issuer, requests types, ok bool) {
		t.Helper()
		sent = nil
		wanted = issuer
		if _, err := k.renew(t.Context()); (err == nil) != ok || !slices.Equal(sent, requests) {
			t.Errorf("an issuer that wants %v got %v, with the result %v; want %v", issuer, sent, err, requests)
		}
	}
	renew(types{ca.P256}, types{ca.P256}, true)
	renew(types{ca.MLDSA65}, types{ca.P256, ca.MLDSA65}, true)
	renew(types{ca.MLDSA65}, types{ca.MLDSA65}, true)
	renew(types{"future"}, types{ca.MLDSA65}, false)
	renew(types{ca.P256, ca.MLDSA65, ca.P256}, types{ca.MLDSA65, ca.P256, ca.MLDSA65}, false) // replicas disagree
	renew(types{ca.MLDSA87}, types{ca.MLDSA65, ca.MLDSA87}, true)

	id, _ := k.Current()
	k = NewRotator(config)
	if err := k.Restore(Issued{Chain: id.Chain, Bundle: id.Bundle}, id.Key, time.Now()); err != nil {
		t.Fatal(err)
	}
	renew(types{ca.MLDSA87}, types{ca.MLDSA87}, true)
	renew(types{ca.P256}, types{ca.MLDSA87, ca.P256}, true)
	renew(types{ca.P384}, types{ca.P256, ca.P384}, true)
	renew(types{ca.RSA}, types{ca.P384, ca.RSA}, true)
	renew(types{ca.Ed25519}, types{ca.RSA, ca.Ed25519}, true)
}
