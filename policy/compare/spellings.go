package compare

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
)

// decodedMatch returns the match by which a shape requires a decoded form of the path, or nil. Such a shape is a twin:
// package policy derives it from a rule on the path itself, to match other spellings.
func (h *shape) decodedMatch() *policy.Match {
	i := slices.IndexFunc(h.clause, func(m policy.Match) bool { return m.PathForm() != "" && len(m.Values) > 0 })
	if i < 0 {
		return nil
	}
	return &h.clause[i]
}

// respell tries the requests of the changed twins in a spelling that only a twin matches, such as /%2Fadmin. Only such
// a request tells an ALLOW of /public/* from a DENY of everything else.
func (s *search) respell(twins []*shape) {
	for _, h := range twins {
		m := h.decodedMatch()
		if m.PathForm() != gateway.Resolved || len(h.changed) == 0 {
			continue
		}
		start := "/"
		if i := slices.IndexFunc(m.Not, func(v policy.Value) bool { return v.Type == policy.Prefix }); i >= 0 {
			start = m.Not[i].Text + "x" + strings.Repeat("%2F..", strings.Count(m.Not[i].Text, "/"))
		}
		for literal := range s.variants(h) {
			p := literal
			p.Path = start + "%2F" + strings.TrimPrefix(p.Path, "/")
			if s.matches(&p, h) {
				s.literal = &literal
				s.try(p)
			}
		}
	}
	s.literal = nil
}
