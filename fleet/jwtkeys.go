package fleet

import (
	"time"

	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/ca/document"
)

// recordJWTKeys stores the JWT keys of a report that recordPeer has stored, and reports whether that changed anything.
// r may be nil.
func recordJWTKeys(s *document.DomainState, k key, r *received, now time.Time) bool {
	if r == nil {
		return false
	}
	x := s.Downstream.Get(k.cluster, k.account)
	return x != nil && x.Forgotten.IsZero() && jwtkeys.Record(s, x, r.jwtKeys, now)
}
