package linkerd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/config"
)

func TestParse(t *testing.T) {
	profile, err := ca.NewProfile("workload", ca.ProfileConfig{})
	if err != nil {
		t.Fatal(err)
	}
	const one, two, listen = "clusters: [{name: a}]\n", "clusters: [{name: a}, {name: b}]\n", "listen: '127.0.0.1:0'"
	for yaml, want := range map[string]string{
		two + "linkerd: {defaultPolicy: deny}": "cluster= []",
		one + "linkerd: {controlNamespace: l5d, identityDomain: mesh, " + listen + "}": "cluster=a " +
			"[linkerd-identity.l5d.serviceaccount.identity.l5d.mesh " +
			"linkerd-destination.l5d.serviceaccount.identity.l5d.mesh]",
		two + "linkerd: {cluster: b, " + listen + "}":                           "cluster=b",
		two + "linkerd: {" + listen + "}":                                       "linkerd.cluster is missing",
		one + "linkerd: {cluster: b, " + listen + "}":                           `"b" is not in clusters`,
		one + "linkerd: {cluster: a}":                                           "set linkerd.listen",
		one + "linkerd: {listen: nowhere}":                                      "linkerd.listen",
		one + "linkerd: {defaultPolicy: open}":                                  "linkerd.defaultPolicy",
		one + "linkerd: {clusterDomain: a_b, " + listen + "}":                   "linkerd.clusterDomain",
		one + "linkerd: {proxyEnv: {LD_PRELOAD: a}}":                            "linkerd.proxyEnv",
		one + "linkerd: {colour: 1}":                                            `"linkerd.colour"`,
		"clusters: [{audiences: [identity.l5d.io]}]\nlinkerd: {" + listen + "}": "clusters[0].audiences",
	} {
		var file struct {
			Clusters []clusters.Config `json:"clusters"`
			Linkerd  *Config           `json:"linkerd"`
		}
		var s Settings
		err := config.Decode([]byte(yaml), &file)
		if err == nil {
			s, err = Parse(file.Linkerd, profile, file.Clusters)
		}
		got := fmt.Sprintf("cluster=%s %v", s.Cluster, s.ServerNames)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", yaml, got, want)
		}
	}
}
