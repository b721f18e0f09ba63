package simulation

import (
	"context"
	"crypto"
	"crypto/x509"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
)

// This file has a thief who has copied a pod's SVID, and renews it without a token.

// renewTime is how long the thief waits for a replica.
const renewTime = 2 * time.Second

// leak is a stolen SVID, with what was renewed from it.
type leak struct {
	victim  *workload
	svids   []*trust.Identity // oldest first
	turn    int               // selects the replica of the next renewal
	tried   time.Time         // to renew
	ends    time.Time         // when the thief gives up
	revoked bool              // by the first serial
}

func (l *leak) newest() *trust.Identity { return l.svids[len(l.svids)-1] }

func (l *leak) serial() string { return serialOf(l.svids[0].Leaf()) }

// leakSVID takes a pod, and how often the thief renews its SVID at once. The thief then goes on for two lifetimes, at
// each replica in turn.
func (s *sim) leakSVID(args []string) bool {
	w := s.workloadOn(args[0])
	if w == nil || w.isMachine() || !w.honest() || s.lacksSVID(w) != nil || s.isWithdrawn(serialOf(w.X509().Leaf())) {
		return false
	}
	svid, err := identityOf(w.X509())
	if err != nil { // it is not under the pod's roots, as after a restore
		return false
	}
	steps, err := strconv.Atoi(args[1])
	s.Check(err)
	l := &leak{victim: w, svids: []*trust.Identity{svid}, turn: s.turn, ends: time.Now().Add(2 * s.layout.TTL)}
	for range steps {
		if !s.renewLeak(l) {
			break
		}
	}
	s.leaks = append(s.leaks, l)
	return len(l.svids) > steps
}

func identityOf(v *world.X509View) (*trust.Identity, error) {
	id, err := trust.ParseID(v.ID().String())
	if err != nil {
		return nil, err
	}
	roots, err := trust.NewBundle(id.Domain(), 0, v.OwnRoots())
	if err != nil {
		return nil, err
	}
	key, err := x509.ParsePKCS8PrivateKey(v.Key)
	if err != nil {
		return nil, err
	}
	return trust.NewIdentity(id, v.Chain, key.(crypto.Signer), roots, time.Now())
}

// renewLeak presents the thief's newest SVID to the next replica, and reports whether that has renewed it.
func (s *sim) renewLeak(l *leak) bool {
	c := l.victim.site
	have := l.newest()
	l.turn++
	l.tried = time.Now()
	to := c.Replicas[l.turn%len(c.Replicas)]
	thief := client.New(client.Config{
		Servers: []string{to.Server()}, Roots: client.RootsFile(c.RootsFile()), Cluster: world.Cluster,
		Domain: have.ID.Domain(), ID: have.ID, Current: func() *trust.Identity { return have },
		Dial: func(ctx context.Context, to string) (net.Conn, error) { return s.admin.Dial(ctx, "tcp", to) },
	})
	key, err := ca.GenerateKey(ca.P256)
	s.Check(err)
	var chain []*x509.Certificate
	var roots *trust.Bundle
	s.await(func() {
		ctx, cancel := context.WithTimeout(context.Background(), renewTime)
		defer cancel()
		chain, roots, err = thief.Issue(ctx, key)
	})
	var next *trust.Identity
	if err == nil {
		next, err = trust.NewIdentity(have.ID, chain, key, roots, time.Now())
	}
	if err != nil {
		return false
	}
	s.say("  the thief of %s gets %s from %s", l.victim, serialOf(next.Leaf()), to.Name)
	l.svids = append(l.svids, next)
	if b := s.withdrawalOf(l.serial()); l.revoked && b != nil {
		if b.confirmed && time.Since(b.since) > deliveryLag && !s.disturbed(c) {
			s.fail("rejected: renewal of a revoked serial", "%s has renewed a descendant of %s", to.Name, b)
		}
		s.withdrawRenewal(l, next, b.site, false)
	}
	return true
}

// continueLeaks renews each thief's SVID after a quarter of its lifetime. One who is revoked tries more often.
func (s *sim) continueLeaks() {
	for _, l := range s.leaks {
		interval := s.layout.TTL / 4
		if l.revoked {
			interval = 2 * deliveryLag
		}
		active := time.Now().Before(l.ends) && !l.victim.site.gone && world.Valid(l.newest().Leaf())
		if active && time.Since(l.tried) > interval {
			s.renewLeak(l)
		}
	}
}

func (s *sim) withdrawRenewal(l *leak, svid *trust.Identity, at *site, confirmed bool) {
	s.recordWithdrawal(withdrawal{
		what: "certificate", id: serialOf(svid.Leaf()), chain: svid.Chain, holder: l.victim, site: at,
		confirmed: confirmed,
	})
}

// revokeLeak takes a pod, and revokes the first serial that a thief has of it. That must withdraw each of the thief's
// certificates, and none that the pod has since got for its token.
func (s *sim) revokeLeak(c *site, args []string) bool {
	i := slices.IndexFunc(s.leaks, func(l *leak) bool {
		return l.victim.String() == args[0] && l.victim.site.follows(c) && !l.victim.site.gone && !l.revoked
	})
	if i < 0 {
		return false
	}
	l := s.leaks[i]
	w := l.victim
	holdsIt := func(x *workload) bool { return x == w && w.X509() != nil && serialOf(w.X509().Leaf()) == l.serial() }
	var own []*x509.Certificate
	if !holdsIt(w) && s.isCalm(w.site) && w.honest() && s.lacksSVID(w) == nil {
		own = w.X509().Chain
	}
	r, _ := s.revoke(c, s.listed(c, true, l.serial(), "revoke", "list"), holdsIt,
		"revoke", l.serial(), "--reason", "keyCompromise")
	if !r.stored() {
		return false
	}
	l.revoked = true
	for _, svid := range l.svids {
		s.withdrawRenewal(l, svid, c, r.code == exitOK)
	}
	if own != nil && !s.isWithdrawn(serialOf(own[0])) && w.X509().Accepts(own) == world.ErrRevoked {
		s.fail("accepted: bystander revoked", "the revocation of %s covers a later SVID of %s", l.serial(), w)
	}
	return true
}
