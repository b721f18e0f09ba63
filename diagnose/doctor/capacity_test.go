package doctor

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/limits"
)

func TestAgentLimitsAndFailuresAreReadFromItsMetrics(t *testing.T) {
	reg := prometheus.NewRegistry()
	limits.DeclareCapacity(reg, "memory_bytes", func() (used, limit int64) { return 200 << 20, 256 << 20 })
	failing := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "chancery_agent_delivery_failing"}, []string{"kind"})
	failing.WithLabelValues("disk").Set(1)
	failing.WithLabelValues("unserved").Set(2)
	reg.MustRegister(failing)
	server := httptest.NewServer(promhttp.HandlerFor(reg, promhttp.HandlerOpts{}))
	defer server.Close()
	e := &agentExam{agent: new(agent.Settings)}
	e.agent.Metrics = server.Listener.Addr().String()
	e.checkCapacity(t.Context())
	limits := health.JudgeCapacity([]health.Capacity{{Name: "memory_bytes", Used: 200 << 20, Limit: 256 << 20}})
	got := e.findings
	if len(got) != 3 || got[0].ID != "agent.disk" || got[1].ID != "agent.undelivered" || !slices.Equal(got[2:], limits) {
		t.Errorf("got %v", got)
	}
}

func TestOutdatedPartsAreReadFromTheAgentsMetrics(t *testing.T) {
	for count, want := range [][]string{nil, {"critical agent.unsupported", "critical proxy.outdated"}} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, "chancery_agent_outdated{kind=\"agent\"} %d\nchancery_agent_outdated{kind=\"proxy\"} %[1]d\n", count)
		}))
		e := &agentExam{agent: new(agent.Settings)}
		e.agent.Metrics = server.Listener.Addr().String()
		e.checkCapacity(t.Context())
		server.Close()
		if got := ids(e.findings); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestARandomMetricsPortIsNotDialed(t *testing.T) {
	e := &agentExam{agent: new(agent.Settings)}
	e.agent.Metrics = "127.0.0.1:0"
	if got := fmt.Sprint(e.checkReady(t.Context(), "the agent")); !strings.Contains(got, "set metrics to a fixed one") {
		t.Errorf("got %s", got)
	}
}
