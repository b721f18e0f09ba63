package health

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
)

// Federated is a federated trust domain that has a bundle or is configured to get one.
type Federated struct {
	TrustDomain string     `json:"trustDomain"`
	Since       *time.Time `json:"since,omitempty"` // when its bundle was accepted; nil if there is none yet
	Roots       int        `json:"roots"`
	URL         string     `json:"url,omitempty"`                // of its endpoint; empty if none is configured
	RefreshHint float64    `json:"refreshHintSeconds,omitempty"` // from the bundle
	LastSuccess *time.Time `json:"lastSuccess,omitempty"`        // of a fetch by this server
	LastTry     *time.Time `json:"lastTry,omitempty"`
	NextTry     *time.Time `json:"nextTry,omitempty"` // nil unless this server is the leader
	Error       string     `json:"error,omitempty"`   // of the last fetch
	// Relationship is what `trust list` shows. A response to GetStatus repeats it.
	Relationship *chanceryv1.Relationship `json:"-"`
}

// NewFederated describes a federated trust domain. r is nil if it has no endpoint.
func NewFederated(domain string, since *timestamppb.Timestamp, roots int, r *chanceryv1.Relationship) Federated {
	return Federated{
		TrustDomain: domain, Since: rpc.OptionalTime(since), Roots: roots, Relationship: r, URL: r.GetUrl(),
		RefreshHint: r.GetRefreshHint().AsDuration().Seconds(), Error: r.GetError(),
		LastSuccess: rpc.OptionalTime(r.GetLastSuccess()), LastTry: rpc.OptionalTime(r.GetLastTry()),
		NextTry: rpc.OptionalTime(r.GetNextTry()),
	}
}

// BundleEndpoint is the state of the endpoint that serves this CA's bundle.
type BundleEndpoint struct {
	Listen   string     `json:"listen"`
	Error    string     `json:"error,omitempty"`    // why its certificate could not be reloaded
	NotAfter *time.Time `json:"notAfter,omitempty"` // of its certificate; nil if it uses the server's SVID
}

// Thresholds for federation. A bundle is fetched at its refresh hint, within the bounds that bundle/federation sets.
const (
	refreshDefault        = 5 * time.Minute
	refreshShortest       = time.Minute
	refreshLongest        = time.Hour
	lateRefreshes         = 3 // a new root is published for at least this many intervals before it signs
	endpointExpiryWarning = 24 * time.Hour
)

// judgeFederation reports stale federated bundles.
func judgeFederation(domains []Federated, at moment) (all []Finding) {
	for i := range domains {
		f := &domains[i]
		subject := "trust domain " + f.TrustDomain
		// since is the time since the last successful fetch, or else since the server started.
		switch since := at.now.Sub(*cmp.Or(f.LastSuccess, at.started, &at.now)); {
		case f.Error == "" && f.Since == nil:
			all = append(all, Found("federation.failing", Unknown, subject,
				"has a bundle that has not been fetched yet"))
		case f.Error == "":
		case at.starting || (f.Since != nil && since <= lateRefreshes*f.refreshInterval()):
			all = append(all, Found("federation.failing", Unknown, subject,
				"has a bundle whose fetch is being retried: %s", f.Error))
		case f.Since == nil:
			all = append(all, Found("federation.failing", Warning, subject, "is federated and has no bundle yet: %s",
				f.Error))
		default:
			all = append(all, Found("federation.failing", Warning, subject,
				"is federated and its bundle was not fetched for %s: %s", Span(since), f.Error))
		}
	}
	return all
}

// judgeBundleEndpoint reports problems with the bundle endpoint's certificate.
func judgeBundleEndpoint(e *BundleEndpoint, now time.Time) (all []Finding) {
	if e == nil {
		return nil
	}
	subject := "bundle endpoint " + e.Listen
	switch {
	case e.NotAfter != nil && !now.Before(*e.NotAfter):
		all = append(all, Found("bundle-endpoint.failing", Critical, subject, "has a certificate that expired at %s%s",
			text.Time(*e.NotAfter), because(e.Error)))
	case e.Error != "" && e.NotAfter == nil:
		all = append(all, Found("bundle-endpoint.failing", Critical, subject, "has no certificate: %s", e.Error))
	case e.Error != "":
		all = append(all, Found("bundle-endpoint.failing", Warning, subject, "still uses its previous certificate: %s",
			e.Error))
	case e.NotAfter != nil && e.NotAfter.Sub(now) < endpointExpiryWarning:
		all = append(all, Found("bundle-endpoint.failing", Warning, subject,
			"has a certificate that expires in %s, at %s", Span(e.NotAfter.Sub(now)), text.Time(*e.NotAfter)))
	}
	return all
}

// refreshInterval returns how often the bundle should be fetched.
func (f *Federated) refreshInterval() time.Duration {
	hint := time.Duration(f.RefreshHint * float64(time.Second))
	hint = cmp.Or(hint, refreshDefault)
	return min(max(hint, refreshShortest), refreshLongest)
}

// because returns ": why" for the end of a message, or "" if there is no reason.
func because(why string) string {
	if why == "" {
		return ""
	}
	return ": " + why
}
