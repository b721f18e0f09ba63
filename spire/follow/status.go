package follow

import (
	"crypto/x509"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

const (
	// SPIRE publishes a root's successor when half of its lifetime or 30 days are left, and signs with it at a sixth or
	// 7 days. A root without a successor is reported in between: when a third of its lifetime or 14 days are left,
	// whichever is less.
	overdueShare = 3
	overdueMost  = 14 * 24 * time.Hour
)

// Status describes the followed bundle and its problems.
func (c *Controller) Status(now time.Time) (*adminv1.FollowedStatus, error) {
	doc := c.env.Authority.Document()
	s := c.stateOf(doc)
	td := doc.CurrentDomain(c.env.Authority.Domain())
	st := &adminv1.FollowedStatus{TrustDomain: td.String(), Following: s.Followed != nil}
	f := s.Followed
	if f == nil {
		return st, nil
	}
	own, err := jwtkeys.SPIFFEBundles(doc, td, 0)
	if err != nil {
		return nil, err
	}
	own[0].Roots = slices.DeleteFunc(slices.Clone(own[0].Roots),
		func(root *x509.Certificate) bool { return compromised(s, pki.ID(root)) })
	// SPIRE keeps a key that it was given, so it gets none that another cluster may have to withdraw.
	own[0].Keys = slices.DeleteFunc(own[0].Keys, func(k spiffebundle.Key) bool { return s.JWTKeys.Get(k.ID) == nil })
	st.OwnBundle, err = own[0].Marshal()
	if err != nil {
		return nil, err
	}
	st.Roots = f.Roots
	st.JwtKeys = keyIDs(f)
	st.Sequence = f.Sequence
	st.Since = timestamppb.New(f.Since)
	st.Actor = f.Actor
	if e := f.Endpoint; e.URL != "" {
		st.Endpoint = &adminv1.FollowedEndpoint{Url: e.URL, Profile: e.Profile, SpiffeId: e.ID}
	}
	for _, fetch := range c.Fetches() {
		st.LastSuccess = rpc.Timestamp(fetch.LastSuccess)
		// A failed fetch is outdated if a bundle was stored since, or if this replica no longer polls.
		if fetch.Error != "" && fetch.LastTry.After(f.Since) && c.env.Authority.IsLeader() {
			st.Problems = append(st.Problems, "the last fetch failed: "+fetch.Error)
		}
	}
	st.Missing = missing(s)
	st.Problems = append(st.Problems, problems(s, now)...)
	agents, acknowledged := c.env.Agents.Counts()
	st.AgentsBehind = uint32(agents - acknowledged)
	return st, nil
}

// missing names this CA's roots and JWT keys that SPIRE should have and lacks. Tainted ones must not be given to it.
func missing(s *document.DomainState) (names []string) {
	for _, a := range s.Authorities {
		if _, has := s.Followed.Ours[a.ID]; a.Kind == document.KindRoot && a.Tainted == nil && !has {
			names = append(names, "root "+a.ID)
		}
	}
	for _, k := range s.JWTKeys.Published() {
		// If SPIRE has no JWT keys of its own, it is not expected to have this CA's.
		if _, has := s.Followed.Ours[k.ID]; !has && len(s.Followed.JWTKeys) > 0 {
			names = append(names, "JWT key "+k.ID)
		}
	}
	return names
}

// problems returns the problems of the followed bundle that the document alone shows.
func problems(s *document.DomainState, now time.Time) (all []string) {
	if names := missing(s); len(names) > 0 {
		all = append(all, "SPIRE's bundle lacks "+strings.Join(names, ", ")+
			"; run `chancery spire share --spire-socket PATH`")
	}
	for _, id := range slices.Sorted(maps.Keys(s.Followed.Ours)) {
		if compromised(s, id) {
			all = append(all, fmt.Sprintf("SPIRE's workloads still trust the compromised root or JWT key %s, and "+
				"SPIRE has no command to remove it; finish the move now", id))
		}
	}
	roots, _ := s.Followed.Certificates() // they were parsed before they were stored
	if len(roots) == 0 {
		return all
	}
	last := slices.MaxFunc(roots, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
	if last.NotAfter.Sub(now) < min(last.NotAfter.Sub(last.NotBefore)/overdueShare, overdueMost) {
		all = append(all, fmt.Sprintf("SPIRE's newest root is valid until %s and has no successor, so the bundle is "+
			"probably outdated; run `chancery spire follow FILE`, or `chancery spire drop` if SPIRE is gone",
			text.Time(last.NotAfter)))
	}
	return all
}

// compromised reports whether a root or JWT key of this CA is tainted, or was replaced as compromised.
func compromised(s *document.DomainState, id string) bool {
	if a := s.Authorities.Get(document.KindRoot, id); a != nil {
		return a.Tainted != nil
	}
	if k := s.JWTKeys.Get(id); k != nil {
		return k.State == document.JWTTainted
	}
	replaced := func(r *document.Rotation) bool {
		return r != nil && r.Reason == document.ReasonCompromised && r.FromRoot == id
	}
	return replaced(s.Rotation) ||
		slices.ContainsFunc(s.Past, func(p document.PastRotation) bool { return replaced(&p.Rotation) })
}

func rootIDs(f *document.Followed) []string {
	roots, _ := f.Certificates() // they were parsed before they were stored
	return collect.Map(roots, pki.ID)
}

func keyIDs(f *document.Followed) []string {
	return collect.Map(jwtkeys.FollowedKeys(f), func(k spiffebundle.Key) string { return k.ID })
}
