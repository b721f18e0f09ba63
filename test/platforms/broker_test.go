package platforms

import (
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

func TestBrokers(t *testing.T) {
	const agents = "DaemonSet/chancery-agent"
	off := render(t)
	if _, on := configOf(t, off, "chancery-agent", "agent.yaml")["broker"]; on ||
		strings.Contains(off[agents], "broker") {
		t.Error("the Broker API is on by default")
	}
	on := render(t, "--set", "agent.brokers={mesh/proxy}", "--set", "trustDomain=example.org")
	ids, _, _ := unstructured.NestedStringSlice(configOf(t, on, "chancery-agent", "agent.yaml"), "broker", "ids")
	if !slices.Equal(ids, []string{"spiffe://example.org/ns/mesh/sa/proxy"}) ||
		strings.Count(on[agents], "/run/chancery-broker") != 2 {
		t.Errorf("broker.ids is %q, with this DaemonSet:\n%s", ids, on[agents])
	}
	listed, _, _ := unstructured.NestedStringSlice(configOf(t, on, "chancery", "server.yaml"), "brokers")
	if !slices.Equal(listed, ids) {
		t.Errorf("the servers know the brokers %q", listed)
	}
	if _, err := tryRender(t, "--set", "agent.brokers={proxy}"); err == nil {
		t.Error("a broker without a namespace was accepted")
	}
}
