package server

import (
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// gauges scrapes a replica, and returns a metric's values by their joined label values.
func (m *simulatedCA) gauges(i int, name string) map[string]float64 {
	all := map[string]float64{}
	m.Replicas[i].Do(func() {
		for _, family := range must(m.servers[i].Registry().Gather()) {
			for _, metric := range family.GetMetric() {
				var labels []string
				for _, l := range metric.GetLabel() {
					labels = append(labels, l.GetValue())
				}
				if family.GetName() == name {
					all[strings.Join(labels, "/")] = metric.GetGauge().GetValue()
				}
			}
		}
	})
	return all
}

// exports checks all series of a metric, which want lists as fmt prints a map.
func (m *simulatedCA) exports(i int, name, want string) {
	m.T.Helper()
	if got := fmt.Sprint(m.gauges(i, name)); got != "map["+want+"]" {
		m.T.Errorf("%s of %s is %s, want %s; findings %q", name, m.Name, got, want, m.findings(i))
	}
}

func TestALostParentShowsInTheMetricsOfBothSides(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		const up, contact = "chancery_ca_parent_up", "chancery_ca_downstream_contact_timestamp_seconds"
		const expiry, findings = "chancery_ca_downstream_issuer_expiry_seconds", "chancery_findings"
		parent := startParent(w, 1, "west")
		west := parent.join("west", 2)
		leader := west.leader()
		healthy := func() {
			t.Helper()
			time.Sleep(time.Minute)
			west.exports(leader, up, "chancery:1")
			west.exports(1-leader, up, "")
			west.exports(leader, findings, "unchecked/warning:0")
			parent.exports(0, findings, "unchecked/warning:0")
			age := float64(time.Now().Unix()) - parent.gauges(0, contact)["west"]
			left := parent.gauges(0, expiry)["west"]
			if age < 0 || age > 35 || math.Abs(left-time.Until(west.issuerExpiry()).Seconds()) > 1 {
				t.Errorf("west reported %.0f s ago, and its issuer has %.0f s left", age, left)
			}
		}
		healthy()

		west.Uplink.Set(world.Hanging) // the slowest loss to notice
		lost := time.Now()
		time.Sleep(time.Minute)
		west.exports(leader, up, "chancery:0")
		time.Sleep(10 * time.Minute)
		west.exports(leader, up, "chancery:0")
		west.exports(leader, findings, "parent.unfollowed/warning:1 unchecked/warning:0")
		parent.exports(0, findings, "downstream.silent/warning:1 unchecked/warning:0")
		if last := parent.gauges(0, contact)["west"]; last == 0 || last > float64(lost.Unix()) {
			t.Errorf("the last contact is %.0f, and the cut was at %d", last, lost.Unix())
		}

		west.Uplink.Set(world.Working)
		time.Sleep(time.Minute)
		healthy()
		must(parent.servers[0].downstream.Commands.Forget(t.Context(), "test", "west"))
		parent.exports(0, contact, "")
		parent.exports(0, expiry, "")
	})
}

func TestTheGaugeHasTheFindingsOfAgentsAndIsNotAudited(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newCluster(w, "ca", 1)
		m.create()
		m.run()
		time.Sleep(time.Minute)
		m.exports(0, "chancery_findings", "unchecked/warning:0")
		time.Sleep(time.Second)
		if log := must(os.ReadFile(m.settings(0).AuditLog)); strings.Contains(string(log), "noted once an hour") {
			t.Errorf("a scrape is in the audit log:\n%s", log)
		}

		other := newCluster(w, "other", 1)
		other.create()
		other.startReplicas()
		stray := m.NewPod("stray", "foo/stray")
		w.Check(os.WriteFile(m.RootsFile(), must(os.ReadFile(other.RootsFile())), 0o644))
		stray.Start()
		time.Sleep(time.Minute)
		m.exports(0, "chancery_findings", "agent.rejects-ca/warning:1 unchecked/warning:0")
	})
}

func TestAShortIssuerThatIsRenewedIsNoFinding(t *testing.T) {
	t.Parallel()
	for _, lifetime := range []time.Duration{20 * time.Second, time.Minute} {
		inWorld(t, func(t *testing.T, w *world.World) {
			parent := startParent(w, 1, "west")
			parent.issuerTTL = lifetime
			west := parent.join("west", 1)
			west.Throughout(time.Now().Add(3*lifetime), func() error {
				if all := west.findings(0, "certificate."); all != nil {
					return fmt.Errorf("with issuers of %s: %q", lifetime, all)
				}
				return nil
			})
		})
	}
}

func TestTheGaugeOfEveryReplicaHasTheFindingsOfStatus(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := threeReplicas(w)
		agree := func(want ...string) {
			t.Helper()
			var found []string
			m.Replicas[0].Do(func() {
				for _, f := range must(status.Survey(t.Context(), m.Replicas[0].AdminSocket(), nil)).Findings {
					found = append(found, f.ID+"/"+string(f.Severity)+":1")
				}
			})
			if !slices.Equal(found, want) {
				t.Errorf("status has %q, want %q", found, want)
			}
			for i := range m.servers {
				m.gauges(i, "chancery_findings") // the check may outlast the scrape that starts it
				time.Sleep(2 * time.Second)
				m.exports(i, "chancery_findings", strings.Join(append(found, "unchecked/warning:0"), " "))
			}
		}
		m.startPod("web")
		time.Sleep(time.Minute)
		agree()

		t.Log("only one replica has the agent's report")
		m.pods[0].Write("roots.pem", "")
		time.Sleep(2 * time.Minute)
		agree("agent.reported/warning:1")
		m.pods[0].CopyRoots()
		time.Sleep(2 * time.Minute)
		agree()
	})
}
