package meshagent

import (
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/xds"
)

// maxReportedProxies limits the outdated proxies in the report on a machine.
const maxReportedProxies = 5

// checks is the mesh's agent.Checks.
type checks struct {
	policies   modePolicies
	proxies    *ads.Server
	handshakes *handshakeWatch
}

func (c checks) Ready() error { return c.policies.ready() }

// Notices returns the fallbacks, and the proxies that do not apply all that they were sent.
func (c checks) Notices(streams []sds.StreamStatus) []string {
	return slices.Concat(c.policies.notices(), c.proxies.Refusals(), c.proxies.Complaints(), unreadableFiles(streams))
}

func (c checks) Programs(workloads map[string]agent.Workload) []*chanceryv1.ReportedProgram {
	return c.handshakes.programs(workloads)
}

// Describe adds a workload's policies, and its first few outdated proxies.
func (c checks) Describe(podUID string, out *adminv1.AgentReport) {
	c.policies.describe(podUID, out)
	reasons := c.proxies.RefusedProxies(podUID)
	for _, workload := range slices.Sorted(maps.Keys(reasons))[:min(len(reasons), maxReportedProxies)] {
		out.Refusals = append(out.Refusals, &adminv1.RecentRefusal{
			Reason: agent.ReasonOutdatedProxy, Detail: reasons[workload], Pod: workload, Count: 1, Last: out.GetTime(),
		})
	}
}

// unreadableFiles returns a notice if a proxy cannot load the files of a TLS rule. It names only the first such proxy.
func unreadableFiles(streams []sds.StreamStatus) []string {
	for _, st := range streams {
		if nack := st.LastNACK; nack != nil && len(nack.Names) > 0 && xds.ProxyFilesSecret(nack.Names[0]) != nil {
			proxy := fmt.Sprint("process ", st.Peer.PID)
			if st.Peer.PodUID != "" {
				proxy = "the pod with the UID " + st.Peer.PodUID
			}
			return []string{fmt.Sprintf("%s%s%s: it cannot load a certificate for the outside: %.120q",
				syncwire.NoticeFallback, syncwire.NoticeUnsupported, proxy, nack.Message)}
		}
	}
	return nil
}
