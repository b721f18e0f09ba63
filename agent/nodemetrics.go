package agent

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/process"
)

// newPodLatency returns the histogram of the time that pods wait for their first SVID.
func newPodLatency() prometheus.Histogram {
	return prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: "chancery_agent_pod_ready_seconds",
		Help: "Seconds from learning of a pod to receiving its first SVID (node mode).",
	})
}

// registerNodeMetrics exports the number of a node's pods, and of the identities that the agent keeps for them.
func registerNodeMetrics(reg prometheus.Registerer, pods func() []*pod, members func() []*poolMember) {
	limits.DeclareCapacity(reg, "agent_pods", func() (used, limit int64) { return int64(len(members())), MaxNodePods })
	// The other metrics omit these pods, because they have no SVID to measure.
	withoutSVID := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_agent_pods_without_svid", Help: "Pods on this node for which the agent has no SVID (node mode).",
	}, func() (count float64) {
		for _, m := range members() {
			count += process.Truth(m.identity() == nil)
		}
		return count
	})
	reg.MustRegister(withoutSVID, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_agent_pods", Help: "Pods that the agent serves on this node (node mode).",
	}, func() float64 { return float64(len(pods())) }))
}
