package policyserver

import (
	"reflect"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/policy"
)

func TestOnlyListedWaypointsReadOtherNamespaces(t *testing.T) {
	listed := []WaypointConfig{
		{ServiceAccount: "shop/listed", Namespaces: []string{"bank"}},
		{ServiceAccount: "shop/elsewhere", Namespaces: []string{"post"}},
	}
	w := newFixture(t, &Config{Waypoints: listed}, map[string]string{"p.yaml": `
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: ledger, namespace: bank}
spec:
  targetRefs: [{group: "", kind: Service, name: ledger}]
  rules: [{when: [{key: "request.headers[x-api-key]", values: [confidential]}]}]
`})
	w.run()
	for _, c := range []struct {
		namespace, account string
		reads              bool
	}{
		{"shop", "listed", true}, {"bank", "own", true},
		{"shop", "unlisted", false}, {"shop", "elsewhere", false}, {"post", "listed", false},
	} {
		gateway := &policy.Gateway{Name: "wp", Waypoint: true, Services: []policy.TargetRef{
			{Kind: "Service", Name: "own"}, {Kind: "Service", Namespace: "bank", Name: "ledger"},
		}}
		w.sub.Close()
		w.sub = w.Subscribe().Subscribe(policy.Workload{Namespace: c.namespace, ServiceAccount: c.account, Gateway: gateway})
		data, _ := w.until("there is a set", func(s *policy.Set) bool { return s != nil }).Encode()
		set, err := policy.DecodeSet(data)
		if err != nil || strings.Contains(string(data), "confidential") != c.reads ||
			!reflect.DeepEqual(set.Workload.Gateway, gateway) {
			t.Fatalf("%+v got %s, %v", c, data, err)
		}
		e, err := policy.NewEffective(set)
		if err != nil {
			t.Fatal(err)
		}
		if d := e.Decide(policy.Query{Service: c.namespace + "/own"}); (d.Outcome == policy.Allowed) != c.reads {
			t.Errorf("%+v: a request to its own Service gets %+v", c, d)
		}
	}
}

func TestInvalidWaypoints(t *testing.T) {
	known, _ := clusters.Parse(nil)
	for want, c := range map[string]WaypointConfig{
		"NAMESPACE/NAME":        {ServiceAccount: "waypoint", Namespaces: []string{"bank"}},
		"namespaces is empty":   {ServiceAccount: "shop/waypoint"},
		"not a valid namespace": {ServiceAccount: "shop/waypoint", Namespaces: []string{"*"}},
	} {
		_, err := Parse(&Config{Files: []string{"."}, Waypoints: []WaypointConfig{c}}, known)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
