package namedpods

import (
	"reflect"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/naming"
)

func TestPodsBecomeWorkloads(t *testing.T) {
	labels := map[string]string{"app": "web", "v": ""}
	got := Source(func(int) map[string][]naming.Pod {
		return map[string][]naming.Pod{"east": {
			{Namespace: "shop", Name: "bare", Account: "default"},
			{Namespace: "shop", Name: "web-1", Account: "web", Labels: naming.LabelsOf(labels)},
		}}
	}).Pods()
	if want := []policy.Workload{
		{Cluster: "east", Namespace: "shop", Name: "bare", ServiceAccount: "default", Labels: map[string]string{}},
		{Cluster: "east", Namespace: "shop", Name: "web-1", ServiceAccount: "web", Labels: labels},
	}; !reflect.DeepEqual(got, want) {
		t.Errorf("workloads %#v, want %#v", got, want)
	}
}
