package revocation

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
)

// previewer finds what a revocation would match, before it is stored.
type previewer struct {
	config   *Config
	searcher *searcher
}

// dryRun reports what a revocation matches in as much of this replica's log as it can search within searchWait.
func (v *previewer) dryRun(ctx context.Context, r document.Revocation) (*Result, error) {
	within, cancel := context.WithTimeout(ctx, searchWait)
	defer cancel()
	result := new(Result)
	switch _, err := v.preview(within, r, result); {
	case err != nil && within.Err() != nil && ctx.Err() == nil:
		result.Unseen = []string{fmt.Sprintf("the rest of this replica's log: a dry run stops after %s", searchWait)}
	case err != nil:
		return nil, err
	}
	if r.Serial == "" || coversRenewals(&r) || result.Count == 0 {
		result.Unseen = append(result.Unseen, unseenLogs(v.config)...)
	}
	if signers, err := v.config.Authority.CRLs.Signers(ctx); err == nil { // otherwise the CRLs' own status reports it
		result.Unseen = append(result.Unseen, v.unlistable(result.Certificates, signers)...)
	}
	return result, nil
}

// preview adds the certificates that a revocation matches now to a result, and returns their latest expiry.
func (v *previewer) preview(ctx context.Context, r document.Revocation, out *Result) (expiry time.Time, err error) {
	if err := v.searcher.sequence(); err != nil {
		return expiry, err
	}
	now := time.Now()
	p := NewPredicates(v.config.Authority.Document().Names(v.config.Domain), []document.Revocation{r})
	_, err = v.searcher.scan(ctx, p, 0, now, func(c Certificate) error {
		switch {
		case c.SPIFFEID != "" && document.IdentityPath(c.SPIFFEID) == c.SPIFFEID: // a trust domain alone
			return fmt.Errorf(
				"serial %s belongs to a signing certificate, which cannot be revoked by serial: rotate the issuer "+
					"instead", c.Serial)
		case !now.Before(c.NotAfter):
			return nil
		}
		out.Count++
		if out.Count <= maxListed {
			out.Certificates = append(out.Certificates, c)
		}
		expiry = clock.Later(expiry, c.NotAfter)
		return nil
	})
	if err != nil || r.Serial == "" || out.Count > 0 {
		return expiry, err
	}
	// The serial is not in the log. It may have been signed without being logged, so it is listed until all issuers
	// expire.
	signers, err := v.config.Authority.CRLs.Signers(ctx)
	for _, s := range signers {
		expiry = clock.Later(expiry, s.NotAfter)
	}
	return expiry, err
}

// unlistable says which of a dry run's certificates a revocation could not put on a CRL.
func (v *previewer) unlistable(all []Certificate, signers []authority.CRLSigner) []string {
	doc := v.config.Authority.Document()
	issuers := issuersOf(doc.Of(v.config.Domain), doc.Imported)
	out := withoutSigner(all, signers, issuers, time.Now())
	for _, s := range signers {
		keyless := s.Issuer == nil && !s.Retry
		if keyless && slices.ContainsFunc(all, func(c Certificate) bool { return c.Issuer == s.ID }) {
			out = append(out, fmt.Sprintf("issuer %s: %v, so no CRL can list its certificates", s.ID, s.Why))
		}
	}
	return out
}
