package secrethealth

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/admin/cabundle"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/certmanager"
)

const (
	// sampleInterval is the precision of the time for which the watch has failed.
	sampleInterval = 5 * time.Second
	// maxNamed limits the caBundles that a line of advice names, and the Certificates of one state with a finding each.
	maxNamed = 5
)

// Cluster is the part of a *certmanager.Watch that a Monitor reads.
type Cluster interface {
	Snapshot() *certmanager.Snapshot
	Err() error
}

// Monitor reports on the Certificates and caBundles of a cluster. It implements adminv1.SecretsServer and
// prometheus.Collector, and is safe for concurrent use.
type Monitor struct {
	Service
	cluster     Cluster
	revocations revocation.Source

	mu      sync.Mutex
	current time.Time // when the watch was last seen to be current, or else the start
}

// NewMonitor returns a monitor. It needs Run.
func NewMonitor(c CA, cluster Cluster, revocations revocation.Source) *Monitor {
	return &Monitor{Service: Service{CA: c}, cluster: cluster, revocations: revocations, current: time.Now()}
}

// Run samples the watch until ctx is canceled, so that a finding can tell an interruption from a lasting failure.
func (m *Monitor) Run(ctx context.Context) error {
	for range clock.Ticks(ctx, sampleInterval) {
		m.failingFor(m.cluster.Err())
	}
	return nil
}

// failingFor records the watch's state, and returns for how long it has failed.
func (m *Monitor) failingFor(err error) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.current = time.Now()
	}
	return time.Since(m.current)
}

func (m *Monitor) judge() *judge { return newJudge(m.CA, m.revocations.Revoked(), time.Now()) }

// Problems is the monitor's health.Check.
func (m *Monitor) Problems() []health.Finding {
	snapshot := m.cluster.Snapshot()
	j := m.judge()
	var stolen []string
	for _, b := range snapshot.Bundles {
		if roots, _ := j.history.Unwanted(b); len(roots) > 0 {
			stolen = append(stolen, cabundle.Name(b)+" has root "+strings.Join(roots, ", "))
		}
	}
	all := health.List("ca-bundle.stolen", health.Critical, "some caBundles", "trust a stolen root", stolen...)
	// An old snapshot would make every Certificate overdue in time. A stolen root counts until it is seen to be gone.
	if snapshot.Err != nil {
		return append(all, health.Lasted(m.failingFor(snapshot.Err), health.Warn("secret.unwatched",
			"Certificates and caBundles", "cannot be checked", snapshot.Err.Error())...)...)
	}
	cases := map[string][]string{}
	for _, c := range snapshot.Certificates {
		state, detail := j.stateOf(c)
		if state != status.SecretCurrent && state != status.SecretPending && !j.isRevoked(c) {
			cases[state] = append(cases[state], c.Key()+" "+detail)
		}
	}
	for subject, problem := range named(cases[status.SecretExpired], "expired") {
		all = append(all, health.Found("secret.overdue", health.Critical, subject, "%s", problem))
	}
	for subject, problem := range named(cases[status.SecretOverdue], "overdue") {
		all = append(all, health.Found("secret.overdue", health.Warning, subject, "%s", problem))
	}
	for subject, problem := range named(cases[status.SecretRefused], "refused") {
		all = append(all, health.Found("secret.refused", health.Warning, subject, "%s", problem))
	}
	return all
}

// named yields a subject and a problem for each of the first lines "NAMESPACE/NAME PROBLEM", and one for the rest.
func named(lines []string, state string) iter.Seq2[string, string] {
	return func(yield func(subject, problem string) bool) {
		for i, line := range takeTurns(lines) {
			if i == maxNamed {
				yield("further "+state+" Certificates", fmt.Sprintf("are not listed here: %d; "+
					"see `kubectl get certificates -A`", len(lines)-i))
				return
			}
			if key, problem, _ := strings.Cut(line, " "); !yield("Certificate "+key, problem) {
				return
			}
		}
	}
}

// takeTurns orders lines that start with NAMESPACE/ so that each namespace has a turn before any has a second. Only
// the first few are named, and one team must not crowd out the others.
func takeTurns(lines []string) []string {
	var turns [][]string
	taken := map[string]int{}
	for _, line := range lines {
		namespace, _, _ := strings.Cut(line, "/")
		if taken[namespace] == len(turns) {
			turns = append(turns, nil)
		}
		turns[taken[namespace]] = append(turns[taken[namespace]], line)
		taken[namespace]++
	}
	return slices.Concat(turns...)
}

// SurveySecrets counts the Certificates, and advises on the retired roots in caBundles.
func (m *Monitor) SurveySecrets(context.Context, *adminv1.SurveySecretsRequest) (*adminv1.SecretSurvey, error) {
	snapshot := m.cluster.Snapshot()
	j := m.judge()
	out := &adminv1.SecretSurvey{Enabled: true, Complete: snapshot.Err == nil, Counts: j.count(snapshot)}
	var retired []string
	for _, b := range snapshot.Bundles {
		if _, roots := j.history.Unwanted(b); len(roots) > 0 {
			retired = append(retired, cabundle.Name(b))
		}
	}
	if len(retired) > 0 {
		out.Advice = []string{fmt.Sprintf("The API server still trusts a retired root for %s. "+
			"Remove it with `chancery trust prune-bundles`.", strings.Join(text.First(retired, maxNamed), "; "))}
	}
	return out, nil
}

func (j *judge) count(snapshot *certmanager.Snapshot) map[string]uint32 {
	counts := map[string]uint32{}
	for _, c := range snapshot.Certificates {
		state, _ := j.stateOf(c)
		counts[state]++
	}
	return counts
}

var secretsDesc = prometheus.NewDesc("chancery_server_secrets",
	"cert-manager's Certificates that use this CA, by state: current, pending, overdue, expired or refused. Every "+
		"replica has the same counts. Absent while the cluster cannot be read.", []string{"state"}, nil)

// Describe implements prometheus.Collector.
func (m *Monitor) Describe(ch chan<- *prometheus.Desc) { ch <- secretsDesc }

// Collect implements prometheus.Collector.
func (m *Monitor) Collect(ch chan<- prometheus.Metric) {
	snapshot := m.cluster.Snapshot()
	if snapshot.Err != nil {
		return
	}
	counts := m.judge().count(snapshot)
	for _, state := range status.SecretStates {
		ch <- prometheus.MustNewConstMetric(secretsDesc, prometheus.GaugeValue, float64(counts[state]), state)
	}
}
