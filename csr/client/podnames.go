package client

import (
	"crypto/x509"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

const (
	readsPodNames = 256 // bit of SyncRequest.reads
	// A pod renews for its names at most renameBurst times at once, and then once in each renameInterval. This bounds
	// the load from a Service that keeps changing, or from replicas that disagree.
	renameBurst    = 10
	renameInterval = time.Minute
)

// podNames renews the SVIDs of pods whose DNS names have changed. It belongs to one Sync stream.
type podNames struct {
	wanted   map[string][]string  // by pod hash; nil until the server has sent them
	renewals map[string]*renaming // by pod hash
}

// renaming holds the early renewals of one pod.
type renaming struct {
	limit *rate.Limiter
	last  *x509.Certificate // whose renewal was requested
}

func (s *SyncConfig) readsPodNames() uint32 {
	if s.Renew == nil {
		return 0
	}
	return readsPodNames
}

// receive takes the list of an update, if it has one.
func (p *podNames) receive(list *chanceryv1.PodNames, s *SyncConfig) {
	if list == nil || s.Renew == nil {
		return
	}
	p.wanted = map[string][]string{}
	for _, pod := range list.GetPods() {
		p.wanted[string(pod.GetPodHash())] = pod.GetDnsNames()
	}
	p.check(s)
}

// check requests the renewal of each served SVID that has other names than its pod.
func (p *podNames) check(s *SyncConfig) {
	if p.wanted == nil {
		return
	}
	served, _ := s.Served()
	before := p.renewals
	p.renewals = map[string]*renaming{}
	for _, id := range served {
		leaf := id.Leaf()
		hash := string(podHashOf(leaf))
		r := before[hash]
		if !slices.Equal(leaf.DNSNames, p.wanted[hash]) {
			if r == nil {
				r = &renaming{limit: rate.NewLimiter(rate.Every(renameInterval), renameBurst)}
			}
			if r.last != leaf && r.limit.Allow() {
				r.last = leaf
				s.Renew(leaf)
			}
		}
		if r != nil {
			p.renewals[hash] = r
		}
	}
}
