package server

import (
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/evidence"
	"github.com/chancery-project/chancery/internal/adminapi/agenthealth"
	"github.com/chancery-project/chancery/internal/trust/distribution"
)

// observers passes the outcomes of requests and of handshakes to the components that report them.
type observers struct {
	csr.Observer
	csr.HandshakeObserver
}

func (s *Server) openAgentHealth(d *distribution.Distributor, clusters map[string]csr.ClusterConfig) *agenthealth.Service {
	f := agenthealth.New(agenthealth.Config{
		Agents: d.Agents().Agents, Clusters: clusters, Revocations: d.Revoked,
		Domain: s.authority.Present, DefaultTTL: s.settings.profile.DefaultTTL,
		Sampled: d.Agents().AgentsWithoutSVIDs, Scan: d.Agents().Scan, Machines: s.machines.Survey,
		SeenFile: s.settings.stateStore.Beside("agents-seen"),
		Recorded: func() []evidence.AbsentAgent { return d.RecordedAgents() },
		Absent: func() []evidence.AbsentAgent {
			return d.AbsentAgents(s.authority.Document().Of(s.settings.domain), s.settings.profile.MaxTTL())
		},
		CheckKeyType: s.settings.profile.CheckChoice,
	})
	s.add(f)
	return f
}
