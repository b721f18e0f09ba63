package publish

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/trust"
)

func TestParse(t *testing.T) {
	td, err := trust.ParseDomain("cluster.local")
	if err != nil {
		t.Fatal(err)
	}
	all, err := clusters.Parse([]clusters.Config{{Name: "one", InCluster: true}})
	if err != nil {
		t.Fatal(err)
	}
	bundle := &BundleConfig{SignerName: "chancery.dev/workload"}
	for name, tc := range map[string]struct {
		in    *Config
		floor time.Duration
		error string
	}{
		"none":        {},
		"defaults":    {in: &Config{ClusterTrustBundle: bundle, ConfigMaps: &MapsConfig{}}, floor: 3 * time.Minute},
		"times":       {in: &Config{ConfigMaps: &MapsConfig{NamespaceSelector: "a=b,c notin (d)"}, KubeletSync: "10s", Reread: "0s"}, floor: 20 * time.Second},
		"nothing":     {in: &Config{}, error: "none of clusterTrustBundle, configMaps"},
		"cluster":     {in: &Config{Cluster: "x", ConfigMaps: &MapsConfig{}}, error: `publishing.cluster: "x" is not in clusters`},
		"manager":     {in: &Config{ConfigMaps: &MapsConfig{}, FieldManager: "a b"}, error: "publishing.fieldManager"},
		"sync":        {in: &Config{ConfigMaps: &MapsConfig{}, KubeletSync: "2h"}, error: "publishing.kubeletSync: 2h must be between 1s"},
		"reread":      {in: &Config{ConfigMaps: &MapsConfig{}, Reread: "200h"}, error: "publishing.reread: 200h must"},
		"signer":      {in: &Config{ClusterTrustBundle: &BundleConfig{SignerName: "x"}}, error: "publishing.clusterTrustBundle.signerName"},
		"lead":        {in: &Config{ClusterTrustBundle: &BundleConfig{"a.b/c", "x"}}, error: `canaryLead: "x" is not a duration`},
		"selector":    {in: &Config{ConfigMaps: &MapsConfig{NamespaceSelector: "a=b=c"}}, error: "is not a valid label selector"},
		"name":        {in: &Config{ConfigMaps: &MapsConfig{Name: "A_B"}}, error: "publishing.configMaps.name"},
		"Istio alone": {in: &Config{Istio: &IstioConfig{}}, floor: 3 * time.Minute},
		"namespace":   {in: &Config{Istio: &IstioConfig{Namespace: "a.b"}}, error: "is not a valid namespace name"},
		"revision": {in: &Config{Istio: &IstioConfig{Revisions: []string{"1.28"}}},
			error: "publishing.istio.revisions"},
		"DNS name": {in: &Config{Istio: &IstioConfig{DNSNames: []string{"a b"}}},
			error: "publishing.istio.dnsNames"},
		"Istio's name": {in: &Config{ConfigMaps: &MapsConfig{Name: IstioName}}, error: "istio: true publishes istio-ca-root-cert"},
	} {
		p, err := Parse(tc.in, td, all)
		if (err == nil) != (tc.error == "") || (err != nil && !strings.Contains(err.Error(), tc.error)) {
			t.Errorf("%s: %v, want %q", name, err, tc.error)
		}
		if err == nil && (p == nil) != (tc.in == nil) {
			t.Errorf("%s: the settings are %v", name, p)
		}
		if err == nil && p != nil && p.Floor() != tc.floor {
			t.Errorf("%s: floor %s, want %s", name, p.Floor(), tc.floor)
		}
	}
}

func TestIstioNamesAndNamespaces(t *testing.T) {
	c := must(parseIstio(IstioConfig{Namespace: "mesh", Revisions: []string{"canary"},
		DNSNames: []string{"xds.example"}}))
	want := []string{
		"istio-pilot.mesh.svc", "istiod-canary.mesh.svc", "istiod-remote.mesh.svc", "istiod.mesh.svc", "xds.example",
	}
	if !slices.Equal(c.DNSNames, want) {
		t.Errorf("istiod's names are %v, want %v", c.DNSNames, want)
	}
	full := &Settings{istio: c}
	rootsOnly := &Settings{maps: &MapsConfig{Istio: true}}
	for _, tc := range []struct {
		name, key, value string
		full, rootsOnly  bool
	}{
		{name: "mesh", full: true},
		{name: "istio-system", rootsOnly: true},
		{"apps", "istio.io/dataplane-mode", "ambient", true, true},
		{"apps", "istio.io/rev", "canary", true, false},
		{"apps", "istio-injection", "enabled", true, false},
		{"apps", "istio-injection", "disabled", false, false},
	} {
		l := map[string]string{tc.key: tc.value}
		if full.neededByIstio(tc.name, l) != tc.full || rootsOnly.neededByIstio(tc.name, l) != tc.rootsOnly {
			t.Errorf("wrong selection of %+v", tc)
		}
	}
}
