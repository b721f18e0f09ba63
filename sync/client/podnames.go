package client

import (
	"crypto/x509"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/trust"
)

// A pod renews for its names at most renameBurst times at once, and then once in each renameInterval. This bounds the
// load from a Service that keeps changing, or from replicas that disagree.
const (
	renameBurst    = 10
	renameInterval = time.Minute
)

// podNamesResource is the resource type for the DNS names of pods. It renews the SVIDs of pods whose names have
// changed.
type podNamesResource struct {
	ResourceDefaults
	served func() ([]*trust.Identity, <-chan struct{}) // Handler.Served
	renew  func(*x509.Certificate)                     // Renamer.Rename

	// The DNS names that each pod should have, by pod hash; nil until the server has sent them.
	wanted   map[string][]string
	renewals map[string]*renaming // by pod hash
}

// renaming holds the early renewals of one pod.
type renaming struct {
	limit *rate.Limiter
	last  *x509.Certificate // the leaf whose renewal was requested last
}

// Subscribe declares that this agent reads pod names.
func (*podNamesResource) Subscribe(m *chanceryv1.SyncRequest) <-chan struct{} {
	m.Reads = syncwire.ReadsPodNames
	return nil
}

// Receive replaces the wanted names, if the update has them.
func (p *podNamesResource) Receive(u *chanceryv1.SyncUpdate) {
	if u.GetPodNames() == nil {
		return
	}
	p.wanted = map[string][]string{}
	for _, pod := range u.GetPodNames().GetPods() {
		p.wanted[string(pod.GetPodHash())] = pod.GetDnsNames()
	}
	p.Recheck()
}

// Recheck requests the renewal of each served SVID that has other names than its pod.
func (p *podNamesResource) Recheck() {
	if p.wanted == nil {
		return
	}
	served, _ := p.served()
	before := p.renewals
	p.renewals = map[string]*renaming{}
	seen := map[string]bool{}
	for _, id := range served {
		leaf := id.Leaf()
		hash := string(podHashOf(leaf))
		if seen[hash] { // the SVIDs of a pod's registrations follow its own, and may have other names
			continue
		}
		seen[hash] = true
		r := before[hash]
		if !slices.Equal(leaf.DNSNames, p.wanted[hash]) {
			if r == nil {
				r = &renaming{limit: rate.NewLimiter(rate.Every(renameInterval), renameBurst)}
			}
			if r.last != leaf && r.limit.Allow() {
				r.last = leaf
				p.renew(leaf)
			}
		}
		if r != nil {
			p.renewals[hash] = r
		}
	}
}

// podHashOf returns the hash of the pod that a leaf is bound to, or nil.
func podHashOf(leaf *x509.Certificate) []byte {
	if att, err := ca.AttestationOf(leaf); err == nil && att != nil {
		return att.PodHash
	}
	return nil
}
