package agent

import (
	"strings"
	"testing"
)

func TestNodeConfigErrors(t *testing.T) {
	for config, want := range map[string]string{
		"node: {}": "trustDomain is missing",
		"trustDomain: a, node: {}, allowUIDs: [1]":                              "allowUIDs cannot be combined with node",
		"identity: spiffe://a/b, broker: {ids: [spiffe://a/b]}":                 "broker requires node or machine",
		"trustDomain: a, node: {}, broker: {}":                                  "broker.ids is empty",
		"trustDomain: a, node: {}, broker: {ids: [proxy]}":                      "broker.ids[0]",
		"trustDomain: a, node: {}, broker: {ids: [a], socket: /run/chancery/b}": "which pods mount",
		"trustDomain: a, node: {cgroupRoot: k8s}":                               "node.cgroupRoot",
		"trustDomain: a, node: {stateDir: /run/chancery/state}":                 "which pods mount",
	} {
		_, err := parseConfig([]byte("{server: 'a:1', serverRoots: r, tokenFile: t, "+config+"}"), "/etc/agent.yaml", nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", config, err, want)
		}
	}
}
