package registrations

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/hostname"
	"github.com/chancery-project/chancery/trust/idpath"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/tlsprobe"
)

// Names decides which names registrations may have.
type Names interface {
	// Await waits briefly until Check can decide.
	Await(context.Context)
	// Check returns a denial if a registration may not have these names, as csr.Names.Check does.
	Check(dns []string, commonName string) *csr.Denial
}

// Terms returns the names, lifetimes and key type that a registration sets for its SVIDs, and whether it exists. It
// implements csr.TermsSource.
func (g *Registry) Terms(registration string) (csr.Terms, bool) {
	if registration == csr.MachineRegistration {
		return csr.Terms{}, true
	}
	r := rows.Registrations.Get(g.config.Rows, registration)
	if r == nil {
		return csr.Terms{}, false
	}
	return csr.Terms{
		DNSNames: r.DNSNames, CommonName: r.CommonName, TTL: seconds(r.TTL), JWTTTL: seconds(r.JWTTTL),
		KeyType: ca.KeyType(r.KeyType),
	}, true
}

func seconds(n int64) time.Duration { return time.Duration(n) * time.Second }

// Names calls f with the names of each registration that has any.
func (g *Registry) Names(f func(holder string, dns []string, commonName string)) {
	all, _, _ := rows.Registrations.Page(g.config.Rows, "", 0) // fails only for a page token
	for _, e := range all {
		if r := e.Value; len(r.DNSNames) > 0 || r.CommonName != "" {
			f(fmt.Sprintf("registration %s (%s)", e.Name, r.Path), r.DNSNames, r.CommonName)
		}
	}
}

// parseTerms validates the names, probes and lifetimes of a request, and sets them in r.
func parseTerms(q *adminv1.CreateRegistrationRequest, r *document.Registration) error {
	if n := len(q.GetDnsNames()); n > hostname.MaxNames {
		return fmt.Errorf("%d DNS names are too many; the limit is %d", n, hostname.MaxNames)
	}
	for _, text := range q.GetDnsNames() {
		name, err := hostname.Parse(text)
		if err != nil {
			return err
		}
		r.DNSNames = collect.AppendNew(r.DNSNames, name)
	}
	r.CommonName = q.GetCommonName()
	if r.CommonName != "" {
		if err := hostname.CheckCommonName(r.CommonName); err != nil {
			return err
		}
	}
	probes, err := tlsprobe.Canonical(q.GetProbes()...)
	if err != nil {
		return err
	}
	r.Probes = probes
	r.KeysInMemory = q.GetKeysInMemory()
	r.KeyType = q.GetKeyType()
	r.TTL = q.GetTtlSeconds()
	r.JWTTTL = q.GetJwtTtlSeconds()
	return cmp.Or(checkLifetime("X.509-SVID", r.TTL), checkLifetime("JWT-SVID", r.JWTTTL))
}

// checkLifetime validates a lifetime in seconds, where zero selects the default.
func checkLifetime(kind string, ttl int64) error {
	if ttl == 0 || (ttl >= int64(ca.MinTTL/time.Second) && ttl <= int64(ca.RootTTLLimit/time.Second)) {
		return nil
	}
	value := text.FlagValue(seconds(ttl))
	if int64(seconds(ttl)/time.Second) != ttl { // too large for a Duration
		value = fmt.Sprintf("%ds", ttl)
	}
	return fmt.Errorf("the %s lifetime %s is out of range; the minimum is %s, and the maximum %s",
		kind, value, ca.MinTTL, text.FlagValue(ca.RootTTLLimit))
}

// validate parses a request, and applies the same checks to its names that signing will.
func (g *Registry) validate(
	ctx context.Context, q *adminv1.CreateRegistrationRequest,
) (*document.Registration, *access.Rejection) {
	r, err := g.parse(q)
	if err == nil {
		err = parseTerms(q, r)
	}
	if err == nil && r.KeyType != "" {
		err = g.config.Profile.CheckChoice(ca.KeyType(r.KeyType))
	}
	if err != nil {
		return nil, invalid(ReasonInvalid, err)
	}
	return r, g.checkNames(ctx, r)
}

// CheckIdentity applies the rules of a registration to an identity that belongs to no machine. It returns a ca.Request
// with the identity's ID and names.
func (g *Registry) CheckIdentity(
	ctx context.Context, identity string, dns []string, commonName string,
) (ca.Request, *access.Rejection) {
	domains := g.config.Rows.Document().Names(g.config.Domain)
	id, err := machine.ParseID(identity, domains, g.config.Profile)
	r := &document.Registration{Path: id.Path()}
	if err == nil {
		err = parseTerms(&adminv1.CreateRegistrationRequest{DnsNames: dns, CommonName: commonName}, r)
	}
	if err != nil {
		return ca.Request{}, invalid(ReasonInvalid, err)
	}
	return ca.Request{ID: id.WithDomain(domains[0]), DNSNames: r.DNSNames, CommonName: r.CommonName}, g.checkNames(ctx, r)
}

// IsMachine reports whether an ID is, or may become, a machine's own.
func (g *Registry) IsMachine(id trust.ID) bool {
	hasID := func(m rows.Entry[document.Machine]) bool { return m.Value.Path == id.Path() }
	givesID := func(t rows.Entry[document.JoinToken]) bool { return t.Value.Path == id.Path() && t.Value.Used.IsZero() }
	return idpath.Under("/machine", id.Path()) || slices.ContainsFunc(rows.Machines.Find(g.config.Rows), hasID) ||
		slices.ContainsFunc(rows.JoinTokens.Find(g.config.Rows), givesID)
}

// checkNames checks a registration against the caller's scope, if it has one. It then checks the DNS names and the
// common name against Config.Names and the issuer's name constraints.
func (g *Registry) checkNames(ctx context.Context, r *document.Registration) *access.Rejection {
	if limit := rows.LimitOf(ctx); limit != nil {
		if refused := limit.(Scope).CheckRegistration(r); refused != nil {
			return refused
		}
	}
	if len(r.DNSNames) == 0 && r.CommonName == "" {
		return nil
	}
	g.config.Names.Await(ctx)
	if d := g.config.Names.Check(r.DNSNames, r.CommonName); d != nil {
		// The denial's own code is dropped, because clients would take it for a failure of the connection or of their
		// credential.
		return access.Reject(d.Reason, "%s", d.Detail)
	}
	if issuer, err := g.config.Authority.Issuer(); err == nil {
		if err := issuer.CheckNames(r.DNSNames, r.CommonName); err != nil {
			return access.Reject(csr.ReasonNameNotAllowed, "%v", err)
		}
	}
	return nil
}

// warnings names the lifetimes of a registration that the server's config shortens.
func (g *Registry) warnings(r *document.Registration) (all []string) {
	if limit := g.config.Profile.MaxTTL(); seconds(r.TTL) > limit {
		all = append(all, fmt.Sprintf("X.509-SVIDs of %s last %s, not %s, because of profile.maxTTL", r.Path,
			text.FlagValue(limit), text.FlagValue(seconds(r.TTL))))
	}
	if issuer, err := g.config.Authority.Issuer(); err == nil {
		asked := min(seconds(r.TTL), g.config.Profile.MaxTTL())
		if why := pki.Shortening(asked, pki.Lifetime(issuer.Certificate())); why != "" {
			all = append(all, fmt.Sprintf("X.509-SVIDs of %s %s", r.Path, why))
		}
	}
	if limit := g.config.JWTTTL; limit > 0 && seconds(r.JWTTTL) > limit {
		all = append(all, fmt.Sprintf("JWT-SVIDs of %s last %s, not %s, because of jwt.maxTTL", r.Path,
			text.FlagValue(limit), text.FlagValue(seconds(r.JWTTTL))))
	}
	return all
}
