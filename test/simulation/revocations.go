package simulation

import (
	"crypto/x509"
	"slices"
	"strconv"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// revocationList is the output of `revoke list -o json`.
type revocationList struct {
	Revocations []struct {
		Predicate struct{ Serial, SPIFFEID, Node string }
		Time      time.Time
		Actor     string
		Restored  *time.Time
	}
}

// blocked returns the identities that are revoked and not restored.
func (l revocationList) blocked() (ids []string) {
	for _, r := range l.Revocations {
		if r.Predicate.SPIFFEID != "" && r.Restored == nil {
			addOnce(&ids, r.Predicate.SPIFFEID)
		}
	}
	return ids
}

// isBlocked returns an effect: a workload's identity is revoked in some trust domain, or in none.
func (s *sim) isBlocked(c *site, w *workload, want bool) effect {
	return func() (bool, bool) {
		var list revocationList
		known := s.query(c, &list, "revoke", "list")
		return slices.ContainsFunc(list.blocked(), w.hasID) == want, known
	}
}

// hasID reports whether an ID is the workload's, in any of main's trust domains.
func (w *workload) hasID(id string) bool {
	return slices.ContainsFunc(domains, func(domain string) bool { return id == "spiffe://"+domain+w.Path })
}

// revoke runs a command that revokes the current certificates of some workloads. It returns those workloads.
func (s *sim) revoke(c *site, done effect, selects func(*workload) bool, args ...string) (reply, []*workload) {
	var withdrawals []withdrawal
	var selected []*workload
	for _, w := range s.workloads {
		if !selects(w) {
			continue
		}
		selected = append(selected, w)
		if v := w.X509(); v != nil && world.Valid(v.Leaf()) {
			withdrawals = append(withdrawals, withdrawal{what: "certificate", id: serialOf(v.Leaf()), chain: v.Chain, holder: w, site: c})
		}
	}
	holds := len(withdrawals) > 0 && s.mustHold(c)
	s.sleep(time.Second) // so that a revocation by time selects them
	for _, w := range selected {
		w.revoking++
	}
	r := s.change(c, done, args...)
	for _, w := range selected {
		w.revoking--
	}
	if !r.stored() {
		return r, nil
	}
	for _, b := range withdrawals {
		b.confirmed = r.code == exitOK
		s.recordWithdrawal(b)
		b.holder.admitted = time.Now()
	}
	for _, w := range selected {
		if left := w.moved.left; left != nil && !slices.ContainsFunc(withdrawals, func(b withdrawal) bool { return b.id == args[1] }) {
			b := withdrawal{
				what: "certificate", id: serialOf(left[0]), chain: left, holder: w, site: c, confirmed: r.code == exitOK,
			}
			s.dormant = append(s.dormant, b)
			if onlyThroughCross(w.X509(), left) {
				s.recordWithdrawal(b)
			}
		}
	}
	s.told("peer without CRLs", r, s.layout.TTL, nil)
	s.checkHeldBack(c, r, holds)
	return r, selected
}

// revokeIdentity takes the agent whose workload's identity is revoked.
func (s *sim) revokeIdentity(c *site, args []string) bool {
	of := s.workloadOn(args[0])
	if of == nil {
		return false
	}
	r, selected := s.revoke(c, s.isBlocked(c, of, true), func(w *workload) bool {
		return w.Path == of.Path && w.site.follows(c)
	}, "revoke", of.id())
	for _, w := range selected {
		if old := w.exclusions[c]; old == nil || !old.confirmed {
			w.exclusions[c] = &exclusion{since: time.Now(), confirmed: r.code == exitOK && !w.site.gone}
		}
	}
	return r.stored()
}

// restoreIdentity takes the agent whose workload's identity is restored.
func (s *sim) restoreIdentity(c *site, args []string) bool {
	of := s.workloadOn(args[0])
	if of == nil {
		return false
	}
	for _, w := range s.workloads {
		for at, b := range w.exclusions {
			if at.follows(c) && w.Path == of.Path {
				b.confirmed = false // its agent may renew before the command returns
			}
		}
	}
	var list revocationList
	s.query(c, &list, "revoke", "list")
	ids := slices.DeleteFunc(list.blocked(), func(id string) bool { return !of.hasID(id) })
	r := s.change(c, s.isBlocked(c, of, len(ids) > 1), "restore", append(ids, of.id())[0])
	s.syncExclusions(c)
	return r.stored()
}

// syncExclusions takes from `revoke list` which identities a site has revoked, after a command may have lifted some.
func (s *sim) syncExclusions(c *site) {
	var list revocationList
	if !s.query(c, &list, "revoke", "list") {
		return
	}
	for _, w := range s.workloads {
		switch blocked := slices.ContainsFunc(list.blocked(), w.hasID); {
		case !w.site.follows(c):
		case blocked && w.exclusions[c] == nil && w.exclusions[c.parent] == nil:
			w.exclusions[c] = &exclusion{since: time.Now()}
		case !blocked && slices.ContainsFunc(c.Replicas, lacksStore): // the list may be outdated
		case !blocked && w.exclusions[c] != nil && !w.exclusions[c].confirmed:
			delete(w.exclusions, c)
			w.admitted = time.Now()
			w.restored = w.admitted
		}
	}
}

// hasNewRevocation returns an effect: a site has a revocation from after this call.
func (s *sim) hasNewRevocation(c *site) effect {
	var before revocationList
	known := s.query(c, &before, "revoke", "list")
	return func() (bool, bool) {
		var now revocationList
		answered := s.query(c, &now, "revoke", "list")
		for _, r := range now.Revocations {
			if !slices.Contains(before.Revocations, r) && r.Predicate.SPIFFEID == "" {
				return true, known && answered
			}
		}
		return false, known && answered
	}
}

// revokeSerial takes the agent whose workload's certificate is revoked.
func (s *sim) revokeSerial(c *site, args []string) bool {
	of := s.workloadOn(args[0])
	if of == nil || of.X509() == nil || !of.site.follows(c) {
		return false
	}
	serial := serialOf(of.X509().Leaf())
	r, _ := s.revoke(c, s.listed(c, true, serial, "revoke", "list"), func(w *workload) bool { return w == of },
		"revoke", serial)
	return r.stored()
}

// revokeNode takes the agent whose node or machine is revoked.
func (s *sim) revokeNode(args []string) bool {
	of := s.workloadOn(args[0])
	if of == nil || of.site.gone {
		return false
	}
	node := world.Cluster + "/" + world.NodeOf(of.Agent.Name)
	if of.isMachine() {
		node = "@machines/" + of.Agent.Name
	}
	r, _ := s.revoke(of.site, s.hasNewRevocation(of.site), func(w *workload) bool { return w == of },
		"revoke", "--node", node)
	return r.stored()
}

func (s *sim) revokeAll(c *site, _ []string) bool {
	secrets := s.secretsOf(c, func(*x509.Certificate) bool { return true })
	r, _ := s.revoke(c, s.hasNewRevocation(c), func(w *workload) bool { return w.site.follows(c) },
		"revoke", "--issued-before", time.Now().Add(time.Second).UTC().Format(time.RFC3339))
	return s.withdrawSecrets(secrets, r)
}

func uidSelector(uid uint32) string { return "uid:" + strconv.Itoa(int(uid)) }
