package fleet

import (
	"maps"
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/lib/pki/endorsement"
	"github.com/chancery-project/chancery/internal/lib/text/human"
)

// This file compares the fleet's settings with their effect in each cluster.

// obstacle says which of the fleet's settings a cluster cannot apply until an admin acts there, or returns "".
func obstacle(d *document.Document, s *document.DomainState, x *document.DownstreamServer) string {
	const earlier = "has not shown that it runs 0.5.0 or later; upgrade it, and run `chancery state upgrade` there"
	jwt := s.DistributesJWTKeys()
	federates := len(federatedOf(d, s)) > 0
	switch r := x.Report; {
	case r == nil || !x.Forgotten.IsZero():
	case !r.FollowsKeys && jwt && federates:
		return "has neither the fleet's JWT keys nor its federated bundles: it " + earlier
	case !r.FollowsKeys && federates:
		return "does not inherit the federated bundles: it " + earlier
	case !r.FollowsKeys && jwt:
		return "exchanges no JWT keys with the fleet: it " + earlier
	case r.Unfinished && jwt:
		return "exchanges no JWT keys with the fleet until you run `chancery state upgrade` there"
	}
	return ""
}

// unappliedOf returns FleetDefaults.unapplied. Beside the obstacles, it has what may only take a moment.
func unappliedOf(d *document.Document, s *document.DomainState) map[string]string {
	all := map[string]string{}
	for i := range s.Downstream {
		x := &s.Downstream[i]
		name := s.DownstreamName(x)
		switch why := obstacle(d, s, x); {
		case why != "":
			all[name] = why
		case !s.SharesJWTKeys(x) || len(x.JWT.Published()) > 0:
		case x.Report == nil:
			all[name] = "may share its JWT keys, but has not reported yet"
		default:
			all[name] = "may share its JWT keys, but the fleet has none of them yet. They arrive within a minute, if " +
				"it issues JWT-SVIDs and has run `chancery state upgrade`"
		}
	}
	return all
}

// unappliedProblems returns one finding for the clusters with the same obstacle.
func (s *Service) unappliedProblems() (all []*chanceryv1.GetStatusResponse_Problem) {
	d := s.env.Authority.Document()
	state := d.Of(s.env.Domain)
	clusters := map[string][]string{}
	for i := range state.Downstream {
		if why := obstacle(d, state, &state.Downstream[i]); why != "" {
			clusters[why] = append(clusters[why], state.DownstreamName(&state.Downstream[i]))
		}
	}
	for _, why := range slices.Sorted(maps.Keys(clusters)) {
		subject := "cluster "
		if len(clusters[why]) > 1 {
			subject = "each of the clusters "
		}
		subject += human.List(clusters[why], maxNamed)
		all = append(all, &chanceryv1.GetStatusResponse_Problem{Id: "fleet.unapplied", Subject: subject, Text: why})
	}
	return all
}

// differences returns a cluster's own findings about the parent's last state, which may be nil.
func differences(d *document.Document, st *state) (all []*chanceryv1.GetStatusResponse_Problem) {
	if st == nil {
		return nil
	}
	if len(st.JWTKeys) > 0 && !d.Allows(document.UndoFormat) {
		all = append(all, &chanceryv1.GetStatusResponse_Problem{
			Id: "fleet.unapplied", Subject: "this cluster",
			Text: "exchanges no JWT keys with the fleet until you run `chancery state upgrade` here",
		})
	}
	followed := func(s endorsement.Statement) bool { return endorsement.PinOf(s.Recovery) == st.keys.Recovery }
	if st.keys.Recovery != "" && !slices.ContainsFunc(st.history, followed) {
		all = append(all, &chanceryv1.GetStatusResponse_Problem{
			Id: "recovery-key.differs", Subject: "recovery key " + st.keys.Recovery,
			Text: "is the one that this cluster follows, but the parent's state lacks it",
		})
	}
	return all
}
