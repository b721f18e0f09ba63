package client

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// VerifyServer checks that a chain identifies a server in any of the CA's trust domains, since a migration changes the
// server's.
func VerifyServer(chain []*x509.Certificate, b *trust.Bundle) error {
	id, _, err := trust.Verify(chain, b.Of, time.Now())
	if err != nil {
		return fmt.Errorf("verifying server: %w", err)
	}
	if want := trust.SystemID(id.Domain(), "server"); id != want {
		return fmt.Errorf("server is %s; expected %s", id, want)
	}
	return nil
}

// VerifyAnyServer is VerifyServer for roots whose trust domain is not known. It accepts a server of any trust domain.
func VerifyAnyServer(chain []*x509.Certificate, roots []*x509.Certificate) error {
	if len(chain) == 0 {
		return errors.New("verifying server: no certificate presented")
	}
	id, err := trust.LeafID(chain[0])
	if err != nil {
		return fmt.Errorf("verifying server: %w", err)
	}
	b, err := trust.NewBundle(id.Domain(), 0, roots)
	if err != nil {
		return err
	}
	return VerifyServer(chain, b)
}

// MayBeTrusted reports whether a newer bundle might verify a chain that VerifyServer rejected: its root is unknown, or
// it identifies a server in an unknown trust domain.
func MayBeTrusted(err error, chain []*x509.Certificate, b *trust.Bundle) bool {
	if _, is := errors.AsType[x509.UnknownAuthorityError](err); is {
		return true
	}
	if err == nil || len(chain) == 0 {
		return false
	}
	id, idErr := trust.LeafID(chain[0])
	return idErr == nil && b.Of(id.Domain()) == nil && id == trust.SystemID(id.Domain(), "server")
}

// JoinRoots adds the roots of a file to the newest bundle. A file does not name its trust domain, so they count for the
// configured one or, if the bundle has no roots for that any more, for the one that replaced it.
func JoinRoots(configured trust.Domain, newest *trust.Bundle, file []*x509.Certificate) (*trust.Bundle, error) {
	td := configured
	if b := newest.Of(td); b == nil || len(b.Roots()) == 0 {
		td = newest.Domain()
	}
	file = slices.DeleteFunc(slices.Clone(file), newest.HasRoot)
	var all []*trust.Bundle
	for _, b := range append([]*trust.Bundle{newest}, newest.MigrationBundles()...) {
		roots := b.Roots()
		if b.Domain() == td {
			roots = append(roots, file...)
		}
		next, err := trust.NewBundle(b.Domain(), 0, roots)
		if err != nil {
			return nil, err
		}
		all = append(all, next)
	}
	return all[0].WithMigrationBundles(all[1:]...)
}

// stillTrusted verifies the chain of an open connection again. The connection may outlive the certificate, so it uses
// the nearest time at which that was valid. Otherwise the expiry would hide a removed root or a revocation.
func stillTrusted(chain []*x509.Certificate, b *trust.Bundle) error {
	at := time.Now()
	if len(chain) > 0 {
		at = clock.Later(chain[0].NotBefore, clock.Earlier(at, chain[0].NotAfter))
	}
	_, _, err := trust.Verify(chain, b.Of, at)
	return err
}
