package csr

import (
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/sync/hub"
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
func (s *Service) addNames(c caller, o *order) *Denial {
	dns := o.terms.DNSNames
	commonName := o.terms.CommonName
	switch {
	case len(dns) > 0 || commonName != "": // a registration has chosen the names
		if s.names == nil {
			return &Denial{Code: codes.PermissionDenied, Reason: ReasonNameNotAllowed, Detail: "no names are issued"}
		}
		if d := s.names.Check(dns, commonName); d != nil {
			return d
		}
		if !o.account.IsZero() && hostname.FirstThatFits(dns) != "" {
			o.request.DeriveName = false // a pod's registration chooses its common name by its DNS names, as in SPIRE
		}
	case s.names != nil && c.Machine == "" && o.att != nil && len(o.att.PodHash) > 0: // the SVID is a pod's
		var omitted, failure *Denial
		if dns, omitted, failure = s.names.OfPod(o.att.Cluster, o.att.PodHash); omitted != nil {
			s.nameOmitted(c, o, omitted)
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
	o.profile = o.profile.WithNames()
	o.request.DNSNames = dns
	o.request.CommonName = commonName
	return nil
}

// nameOmitted records that a pod's SVID lacks a name. The pod keeps its identity, because any Service of its namespace
// can select it.
func (s *Service) nameOmitted(c caller, o *order, d *Denial) {
	if !s.denials.Allow(c.source()) {
		s.unlogged.Add(s.log, d.Reason, c.remote)
		return
	}
	detail := shorten(d.Detail) + "; the SVID is issued without it"
	// If the log fails, so does the certificate's intent.
	_ = s.log.AppendAsync(audit.Record{
		Event: audit.Denied, SPIFFEID: o.id.String(), Reason: d.Reason, Detail: detail, Requester: c.requester(),
	})
	s.logger.Info("a pod's DNS name was refused", "reason", d.Reason, "detail", detail, "spiffe_id", o.id.String())
}

// podNamesOf returns the source of a Sync stream's pod names, or nil if it has none.
func (s *Service) podNamesOf(c caller) hub.PodNames {
	if s.names == nil || c.Machine != "" || len(c.attestation.PodHash) == 0 || s.names.PodsChanged() == nil {
		return nil
	}
	p := &callerPods{names: s.names, cluster: c.Cluster, own: c.attestation.PodHash}
	if s.isNodeAgent(c) {
		p.node = &callerNode{s.clusters[c.Cluster].Cluster, c.Caller}
	}
	return p
}

// callerPods implements hub.PodNames for a caller's own pod and, if it is a node agent, for those of its node.
type callerPods struct {
	names   Names
	cluster string
	own     []byte      // the PodHash of the caller's pod
	node    *callerNode // nil unless the caller is a node agent
}

// PodNames returns the DNS names of all these pods, or nil while the list would be incomplete. The channel is closed
// when the names may have changed.
func (p *callerPods) PodNames() (*chanceryv1.PodNames, <-chan struct{}) {
	changed := p.names.PodsChanged()
	hashes := [][]byte{p.own}
	if p.node != nil {
		list, _ := p.node.Pods()
		if list.GetError() != "" {
			return nil, changed
		}
		for _, pod := range list.GetPods() {
			if hash := PodHash(p.cluster, pod.GetUid()); !slices.Equal(hash, p.own) {
				hashes = append(hashes, hash)
			}
		}
	}
	all := new(chanceryv1.PodNames)
	for _, hash := range hashes {
		dns, _, failure := p.names.OfPod(p.cluster, hash)
		if failure != nil {
			return nil, changed
		}
		if len(dns) > 0 {
			all.Pods = append(all.Pods, &chanceryv1.PodNames_Pod{PodHash: hash, DnsNames: dns})
		}
	}
	return all, changed
}
