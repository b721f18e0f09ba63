package simulation

import "slices"

// jwtKeys is the output of `jwt keys -o json`.
type jwtKeys struct{ Keys []struct{ ID, State string } }

func (k jwtKeys) in(state string) (ids []string) {
	for _, key := range k.Keys {
		if key.State == state {
			ids = append(ids, key.ID)
		}
	}
	return ids
}

func (s *sim) rotateJWTKey(c *site, _ []string) bool {
	var before jwtKeys
	if !s.query(c, &before, "jwt", "keys") {
		return false
	}
	return s.change(c, func() (bool, bool) {
		var now jwtKeys
		known := s.query(c, &now, "jwt", "keys")
		return len(now.in("prepared")) > 0 || !slices.Equal(now.in("active"), before.in("active")), known
	}, "jwt", "rotate").stored()
}

func (s *sim) taintJWTKey(c *site, _ []string) bool {
	var before jwtKeys
	if !s.query(c, &before, "jwt", "keys") || len(before.in("active")) == 0 {
		return false
	}
	id := before.in("active")[0]
	s.recordWithdrawal(withdrawal{what: "key", id: id, site: c}) // workloads may drop it before the command returns
	// The command stores the taint, and then waits for the clusters. Meanwhile the next key signs.
	running := true
	defer func() { running = false }()
	s.windows = append(s.windows, window{name: "tainted JWT key", open: func() bool { return running }})
	r := s.change(c, func() (bool, bool) {
		var now jwtKeys
		known := s.query(c, &now, "jwt", "keys")
		return slices.Contains(now.in("tainted"), id), known
	}, "jwt", "taint", id)
	if !r.stored() {
		s.withdrawals = slices.DeleteFunc(s.withdrawals, func(b *withdrawal) bool { return b.id == id && b.site == c && !b.confirmed })
		return false
	}
	s.recordWithdrawal(withdrawal{what: "key", id: id, site: c, confirmed: r.code == exitOK})
	s.told("tainted JWT key", r, 2*refreshHint, s.anyDisturbance)
	return true
}
