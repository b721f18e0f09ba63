package server

import (
	"time"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/health"
)

// AdviceSetup returns the parts of the config on which the steps of package advice depend.
func (s *Settings) AdviceSetup() advice.Setup {
	parent := s.parent.Followed()
	return advice.Setup{
		PeerRefresh: s.BundleEndpoint.RefreshInterval(), Siblings: len(s.Siblings) > 0,
		ParentAddress: parent.Server, Cluster: parent.Cluster, ByAccount: parent.Pin != "" && !parent.Joins,
	}
}

// AdviceSetupOf returns the same from a config of which only the sources are parsed. s may be nil.
func AdviceSetupOf(s *Sources) advice.Setup {
	if s == nil {
		return advice.Setup{}
	}
	return (&s.settings).AdviceSetup()
}

// theftProblems reports what is left to do after a theft.
func (s *Server) theftProblems() []health.Finding {
	doc := s.authority.Document()
	ca := advice.CA{Setup: s.settings.AdviceSetup(), State: doc.Of(s.settings.domain)}
	return health.JudgeTheft(ca, doc.Federated, time.Now())
}
