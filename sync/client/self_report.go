package client

import "github.com/chancery-project/chancery/api/chanceryv1"

// selfReport is what an agent tells its server about itself. It is immutable.
type selfReport struct {
	release  string
	findings []*chanceryv1.AgentFinding
}

// SetSelfReport sets the release and the findings that Sync reports. The caller must not change the findings later.
// The default release is that of a development build.
func (m *Metrics) SetSelfReport(release string, findings []*chanceryv1.AgentFinding) {
	m.selfReport.Store(&selfReport{release, findings})
	m.reported.Notify()
}

// addSelfReport adds the release and the findings to a request. The channel is closed when they change.
func (m *Metrics) addSelfReport(to *chanceryv1.SyncRequest) <-chan struct{} {
	changed := m.reported.Next()
	r := m.selfReport.Load()
	to.Release = r.release
	to.Findings = r.findings
	return changed
}
