package csr

import (
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/trust/hostname"
)

// Reasons for refusing a DNS name or a common name.
const (
	ReasonNameReserved     = "NAME_RESERVED"     // it would authenticate a server, istiod, a webhook or a Linkerd proxy
	ReasonNameNotAllowed   = "NAME_NOT_ALLOWED"  // the server's config or the issuer's name constraints exclude it
	ReasonNamesUnavailable = "NAMES_UNAVAILABLE" // the reserved names are not known now; try again
)

// Terms are what a registration sets besides the SPIFFE ID. The zero value selects the defaults.
type Terms struct {
	DNSNames    []string
	CommonName  string
	TTL, JWTTTL time.Duration
	KeyType     ca.KeyType
}

// TermsSource is implemented by Registrations that can have terms.
type TermsSource interface {
	// Terms returns false if the registration does not exist. The terms of one ID never change.
	Terms(registration string) (Terms, bool)
}

// Names decides on the DNS names and common names of workloads. Its methods do not block, and are safe for concurrent
// use.
type Names interface {
	// Check returns a denial unless a workload may have these names now. commonName may be empty.
	Check(dns []string, commonName string) *Denial
	// OfPod returns the DNS names of a pod, given its PodHash. omitted is the reason for the first name that it leaves
	// out. failure means that the names are not known now, and is set only for a pod that has opted in to names.
	OfPod(cluster string, hash []byte) (dns []string, omitted, failure *Denial)
	// PodsChanged returns a channel that is closed when OfPod may have other results, or nil if pods get no names.
	PodsChanged() <-chan struct{}
}

// lifetime applies the registration's lifetime to a requested one, which may only shorten it.
func (t Terms) lifetime(asked time.Duration) time.Duration {
	if t.TTL > 0 && (asked <= 0 || asked > t.TTL) {
		return t.TTL
	}
	return asked
}

// addNames gives an order the names of its registration or its pod. They are decided anew for each certificate, so a
// renewal inherits nothing from the SVID that authenticates it.
func (a *authorizer) addNames(c caller, o *order) *Denial {
	dns := o.terms.DNSNames
	commonName := o.terms.CommonName
	switch {
	case len(dns) > 0 || commonName != "": // a registration has chosen the names
		if a.names == nil {
			return &Denial{Code: codes.PermissionDenied, Reason: ReasonNameNotAllowed, Detail: "no names are issued"}
		}
		if d := a.names.Check(dns, commonName); d != nil {
			return d
		}
		if !o.account.IsZero() && hostname.FirstThatFits(dns) != "" {
			o.Request.DeriveName = false // a pod's registration chooses its common name by its DNS names, as in SPIRE
		}
	case a.names != nil && c.Machine == "" && o.att != nil && len(o.att.PodHash) > 0: // the SVID is a pod's
		var omitted, failure *Denial
		if dns, omitted, failure = a.names.OfPod(o.att.Cluster, o.att.PodHash); omitted != nil {
			a.outcomes.nameOmitted(c, o.id, omitted)
		}
		if len(dns) == 0 {
			return failure
		}
	default:
		return nil
	}
	if err := o.by.Issuer().CheckNames(dns, commonName); err != nil {
		return &Denial{Code: codes.PermissionDenied, Reason: ReasonNameNotAllowed, Detail: err.Error()}
	}
	o.Profile = o.Profile.WithNames()
	o.Request.DNSNames = dns
	o.Request.CommonName = commonName
	return nil
}
