package pods

import (
	"encoding/json"
	"reflect"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
)

func TestWatchedPodsAreDescribedLikeManifests(t *testing.T) {
	data := []byte(`{"metadata": {"namespace": "a", "name": "web-1", "labels": {"pod-template-hash": "h"},
 "annotations": {"config.linkerd.io/opaque-ports": "25", "config.linkerd.io/default-inbound-policy": "deny"},
 "ownerReferences": [{"kind": "Other", "name": "x"}, {"kind": "ReplicaSet", "name": "web-h", "controller": true}]},
"spec": {"serviceAccountName": "web",
 "initContainers": [{"ports": [{"name": "admin", "containerPort": 4191}],
  "startupProbe": {"httpGet": {"path": "/start", "port": "admin"}}}],
 "containers": [{"ports": [{"name": "dns", "containerPort": 53, "protocol": "UDP"}],
  "livenessProbe": {"httpGet": {"path": "/live?x", "port": 80}}, "readinessProbe": {"tcpSocket": {"port": 81}}}]}}`)
	var o corev1.Pod
	details, err := workloads.DescribePod(data)
	if err != nil || json.Unmarshal(data, &o) != nil || len(details.Probes) != 2 {
		t.Fatalf("the manifest is %+v, error %v", details, err)
	}
	synctest.Test(t, func(t *testing.T) {
		x := NewIndex("c")
		watch := podwatch.New(podwatch.Config{})
		go NewSource(x, "c", watch, func(*policy.Workload) {}).Run(t.Context())
		watch.Replace([]*podwatch.Pod{watch.Record(&o)})
		synctest.Wait()
		o.Name = "web-2"
		watch.Put(watch.Record(&o))
		synctest.Wait()
		for _, name := range []string{"web-1", "web-2"} {
			want := &policy.Workload{Namespace: "a", Name: name, ServiceAccount: "web", Labels: o.Labels, Pod: details}
			if got, _ := x.find(Query{Key: Key{"a", name}, ServiceAccount: "web"}); !reflect.DeepEqual(got, want) {
				t.Errorf("got %#v, want %#v", got, want)
			}
		}
		watch.Drop(watch.Record(&o))
		if synctest.Wait(); len(x.Workloads()) != 1 {
			t.Errorf("after a deletion there are %v", x.Workloads())
		}
	})
}
