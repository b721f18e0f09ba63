package rotate

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// migrationBundle returns a trust domain's bundle together with migration bundles. A nil authority gives a domain no
// roots.
func migrationBundle(
	t *testing.T, generation uint64, domain string, root *authority, migrationBundles map[string]*authority,
) *trust.Bundle {
	t.Helper()
	one := func(name string, a *authority) *trust.Bundle {
		td, err := trust.ParseDomain(name)
		if err != nil {
			t.Fatal(err)
		}
		var roots []*x509.Certificate
		if a != nil {
			roots = append(roots, a.root)
		}
		b, err := trust.NewBundle(td, generation, roots)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	var all []*trust.Bundle
	for name, a := range migrationBundles {
		all = append(all, one(name, a))
	}
	b, err := one(domain, root).WithMigrationBundles(all...)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// During a migration, the bundle has two trust domains, and an SVID may have the same path in either. The rotator
// follows to the new domain and back, and still rejects unknown domains, other paths and older bundles.
func TestD10RotatorFollowsAMigration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := newAuthority(t, time.Hour)
		next := newAuthority(t, time.Hour)
		next.host = "new"
		var by atomic.Pointer[authority]
		by.Store(old)
		var failed atomic.Pointer[error]
		k := NewRotator(RotatorConfig{
			ID: old.id(), Logger: slog.New(slog.DiscardHandler), Observe: func(err error) { failed.Store(&err) },
			Issue: func(ctx context.Context, key crypto.Signer) (Issued, error) { return by.Load().issue(ctx, key) },
		})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { defer close(done); k.Run(ctx) }()
		t.Cleanup(func() { cancel(); <-done })
		synctest.Wait()
		shows := func(what, id string, generation uint64) {
			t.Helper()
			now, _ := k.Current()
			if now.ID.String() != id || now.Bundle.Generation() != generation {
				t.Errorf("%s: shown is %s with generation %d; want %s, %d", what, now.ID, now.Bundle.Generation(), id, generation)
			}
		}
		renew := func() error {
			k.Renew(0)
			time.Sleep(time.Second)
			return *failed.Load()
		}
		shows("at first", "spiffe://td/ns/foo/sa/web", 0)
		next.respondWith(migrationBundle(t, 1, "new", next, nil))
		by.Store(next)
		if err := renew(); err == nil || !strings.Contains(err.Error(), "; requested ") {
			t.Errorf("an answer of a domain that nobody has named: %v", err)
		}
		by.Store(old)
		both := migrationBundle(t, 2, "td", old, map[string]*authority{"new": next})
		adopt(t, k, both)
		shows("accepted", "spiffe://td/ns/foo/sa/web", 2)

		next.respondWith(both)
		next.set(nil, true)
		by.Store(next)
		if err := renew(); err == nil || !strings.Contains(err.Error(), "/sa/other") {
			t.Errorf("an answer for another path: %v", err)
		}
		next.set(nil, false)
		if err := renew(); err != nil {
			t.Fatal(err)
		}
		shows("moved", "spiffe://new/ns/foo/sa/web", 2)

		over := migrationBundle(t, 3, "new", next, map[string]*authority{"td": nil})
		adopt(t, k, over)
		shows("over", "spiffe://new/ns/foo/sa/web", 3)
		if now, _ := k.Current(); now.Bundle.Domain().String() != "new" {
			t.Errorf("the bundle is of %s", now.Bundle.Domain())
		}
		older := (*trust.Older)(nil)
		err := k.Adopt(both)
		if !errors.As(err, &older) {
			t.Errorf("the bundle before: %v", err)
		}
		if err := k.Adopt(migrationBundle(t, 4, "new", next, nil)); err == nil ||
			!strings.Contains(err.Error(), "expected td") {
			t.Errorf("a bundle that has forgotten the own domain: %v", err)
		}
		unfit := (*Unfit)(nil)
		err = k.Adopt(migrationBundle(t, 4, "td", old, map[string]*authority{"new": nil}))
		if !errors.As(err, &unfit) {
			t.Errorf("roots that do not vouch for the SVID in use: %v", err)
		}
		next.respondWith(over)
		if err := renew(); err != nil {
			t.Fatal(err)
		}
		shows("renewed", "spiffe://new/ns/foo/sa/web", 3)

		// And back.
		back := migrationBundle(t, 4, "new", next, map[string]*authority{"td": old})
		adopt(t, k, back)
		old.respondWith(back)
		by.Store(old)
		if err := renew(); err != nil {
			t.Fatal(err)
		}
		adopt(t, k, migrationBundle(t, 5, "td", old, map[string]*authority{"new": nil}))
		shows("back", "spiffe://td/ns/foo/sa/web", 5)
	})
}
