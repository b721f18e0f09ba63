package linkerd_test

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy/linkerd"
)

const (
	opened = "proxy: {defaultInboundPolicy: all-unauthenticated}\n"
	closed = "proxy: {defaultInboundPolicy: deny}\n"
	narrow = "clusterNetworks: 10.1.0.5/32, 10.1.0.7/32\n"
	probed = `{metadata: {}, spec: {containers: [{readinessProbe: {httpGet: {port: 8080, path: /ready}}}]}}`
)

func installed(t *testing.T, values string) linkerd.Installed {
	t.Helper()
	in, err := linkerd.ParseInstalled(values)
	if err != nil {
		t.Fatal(err)
	}
	return in
}

// inherit gives the pod a Linkerd proxy of an installation.
func (w *podScenario) inherit(in linkerd.Installed) {
	w.workload.Pod = w.parser.Linkerd.Inherit(*w.workload.Pod, in)
	w.follow()
}

// The cases follow the table "Linkerd's settings" in the manual.
func TestProxiesInheritUnsetSettings(t *testing.T) {
	const cluster = "proxy: {defaultInboundPolicy: cluster-unauthenticated}\n"
	legacy := func(networks string) []string {
		return []string{server("srv", ""), object("ServerAuthorization", "legacy",
			"server: {name: srv}, client: {unauthenticated: true"+networks+"}")}
	}
	for name, c := range map[string]struct {
		values, pod, request string
		config               linkerd.Config
		objects              []string
		allowed, denied      string
	}{
		"open":          {values: opened, allowed: "M U X"},
		"deny":          {values: closed, denied: "M U X"},
		"authenticated": {values: "proxy: {defaultInboundPolicy: all-authenticated}", allowed: "M", denied: "U"},
		"a set policy":  {values: closed, config: linkerd.Config{DefaultPolicy: "all-unauthenticated"}, allowed: "U"},
		"an annotation": {values: closed, allowed: "M", denied: "U",
			pod: "metadata: {annotations: {config.linkerd.io/default-inbound-policy: all-authenticated}}"},
		"no forged annotation": {values: closed, config: linkerd.Config{DefaultPolicy: "deny"}, denied: "U",
			pod: "metadata: {annotations: {linkerd.defaultPolicy: all-unauthenticated}}"},

		"narrow networks": {values: cluster + narrow, allowed: "M U", denied: "W X"},
		"wide networks":   {values: cluster + "clusterNetworks: 8.0.0.0/6", allowed: "W X"},
		"no networks":     {values: cluster, allowed: "W", denied: "X"},
		"set networks": {values: cluster + narrow, config: linkerd.Config{ClusterNetworks: []string{"8.8.8.8"}},
			allowed: "X", denied: "U"},
		"accessPolicy": {values: opened + narrow, allowed: "M", denied: "W U",
			objects: []string{server("srv", "accessPolicy: cluster-authenticated")}},
		"ServerAuthorization": {values: opened + narrow, objects: legacy(""), allowed: "U", denied: "W"},
		"its own networks": {values: opened + narrow, objects: legacy(", networks: [{cidr: 8.8.8.8}]"),
			allowed: "X", denied: "U"},

		"probes": {values: closed, pod: probed, request: "GET /ready", allowed: "U X"},
		"probe networks": {values: closed + "policyController: {probeNetworks: [10.0.0.0/8]}",
			pod: probed, request: "GET /ready", allowed: "U", denied: "X"},
		"no probe networks": {values: closed + "policyController: {probeNetworks: []}",
			pod: probed, request: "GET /ready", denied: "U X"},
		"probes of an open port": {values: cluster + "policyController: {probeNetworks: []}",
			pod: probed, request: "GET /ready", allowed: "U", denied: "X"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newPodScenario(t, nil, c.config)
			w.apply(c.objects...)
			if c.pod != "" {
				w.pod(c.pod)
			}
			if c.request != "" {
				w.request = c.request
			}
			w.inherit(installed(t, c.values))
			w.expect(c.allowed, c.denied)
		})
	}
}

func TestAnUnknownInstallationRelaxesNothing(t *testing.T) {
	for _, c := range []struct{ policy, networks, values, allowed, denied string }{
		{"deny", "", "", "", "M U"},
		{"all-unauthenticated", "", "", "M U X", ""},
		{"cluster-unauthenticated", "10.1.0.7/32", "", "U", "M"},
		{"cluster-unauthenticated", "10.1.0.7/33", "", "", "M U X"},
		{"unheard-of", "", "", "", "M U"},
		{"", "", "", "U X", ""},
		{"deny", "", opened, "U X", ""},
	} {
		w := newPodScenario(t, nil, linkerd.Config{})
		linkerd.RecordInjected(w.workload.Pod, c.policy, c.networks)
		w.follow()
		w.expect("U X", "") // as an Envoy in that pod sees it
		var in linkerd.Installed
		if c.values != "" {
			in = installed(t, c.values)
		}
		w.inherit(in)
		w.expect(c.allowed, c.denied)
	}
}

func TestDifferencesFromTheInstallation(t *testing.T) {
	lifetime := func(d string) string { return opened + "identity: {issuer: {issuanceLifetime: " + d + "}}" }
	for _, c := range []struct {
		values string
		config linkerd.Config
		want   string
	}{
		{closed + narrow, linkerd.Config{}, ""},
		{closed + narrow, linkerd.Config{DefaultPolicy: "deny", ClusterNetworks: []string{"10.1.0.7", "10.1.0.5"}}, ""},
		{closed, linkerd.Config{DefaultPolicy: "audit"}, "linkerd.defaultPolicy is audit, but Linkerd has deny"},
		{opened + narrow, linkerd.Config{ClusterNetworks: []string{"10.0.0.0/8"}},
			"linkerd.clusterNetworks is 10.0.0.0/8, but Linkerd has 10.1.0.5/32,10.1.0.7/32"},
		{opened + "policyController: {}", linkerd.Config{ProbeNetworks: []string{"::/0"}},
			"linkerd.probeNetworks is ::/0, but Linkerd has none"},
		{lifetime("10m"), linkerd.Config{}, "profile.defaultTTL is 48h0m0s, but Linkerd has 10m0s"},
		{lifetime("24h0m0s"), linkerd.Config{}, ""},
		{lifetime("72h"), linkerd.Config{}, ""},
	} {
		s, err := c.config.Settings()
		if got := strings.Join(s.Differences(installed(t, c.values), 48*time.Hour), "; "); got != c.want || err != nil {
			t.Errorf("%s: got %q and %v, want %q", c.values, got, err, c.want)
		}
	}
}

func TestInvalidInstallations(t *testing.T) {
	for values, want := range map[string]string{
		"":                                     "proxy.defaultInboundPolicy is missing",
		"proxy: {defaultInboundPolicy: never}": `proxy.defaultInboundPolicy is "never"`,
		closed + "clusterNetworks: 10/8":       "clusterNetworks[0]",
		closed + "clusterNetworks: [a]":        "cannot unmarshal",
		closed + "policyController: {probeNetworks: [x]}": "probeNetworks[0]",
	} {
		if _, err := linkerd.ParseInstalled(values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", values, err, want)
		}
	}
	installed(t, "\ufeffproxy:\r\n  defaultInboundPolicy: deny\r\n")
}
