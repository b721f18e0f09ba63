package server

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/trust/idpath"
)

// ambiguousIDProblems reports the stored IDs in which policies see a namespace or a service account, although the path
// does not begin with it. An ID is not reported if one scope has both its path and that owner, because then it is
// intended.
func ambiguousIDProblems(s *replicaState) []health.Finding {
	var cases []string
	collect := func(kind string) func(name, path string) {
		return func(name, path string) {
			if !s.current.Load().admins.scopes.Accepts(path) {
				owner, _ := idpath.Ambiguous(path)
				cases = append(cases, fmt.Sprintf("%s of %s %s passes as %s", path, kind, name, owner))
			}
		}
	}
	now := time.Now()
	rows.Registrations.EachAmbiguous(s.rows, now, collect("registration"))
	rows.Machines.EachAmbiguous(s.rows, now, collect("machine"))
	rows.JoinTokens.EachAmbiguous(s.rows, now, collect("join token"))
	slices.Sort(cases)
	return health.Warn("identity.ambiguous", "some IDs", "have a second meaning in policies", cases...)
}

// theftProblems reports what is left to do after a theft.
func theftProblems(s *replicaState) []health.Finding {
	doc := s.authority.Document()
	ca := advice.CA{Setup: s.settings.Sources.AdviceSetup(), State: doc.Of(s.domain)}
	return health.JudgeTheft(ca, doc.Federated, time.Now())
}

// clockProblems judges the clocks.
func clockProblems(s *replicaState) []health.Finding {
	var revocations []document.Revocation
	if s.issuance == nil { // a log shows which certificates came later
		revocations = s.authority.Document().Revocations(s.domain)
	}
	return s.clock.problems(s.authority.ReplicaName(), revocations)
}
