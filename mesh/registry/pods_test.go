package registry

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/chancery-project/chancery/kube/namingwatch"
	"github.com/chancery-project/chancery/kube/podwatch"
)

func parsed[T any](t *testing.T, text string) *T {
	t.Helper()
	v := new(T)
	if err := json.Unmarshal([]byte(text), v); err != nil {
		t.Fatal(err)
	}
	return v
}

func record(t *testing.T, text string) *podwatch.Pod {
	t.Helper()
	w := podwatch.New(podwatch.Config{})
	w.Need(podwatch.Needs{Mesh: true})
	return w.Record(parsed[corev1.Pod](t, text))
}

func podText(name string, second int, more string) string {
	return fmt.Sprintf(`{"metadata": {"namespace": "n", "name": %q, "uid": "u", %s
"creationTimestamp": "2026-01-01T00:00:%02dZ"}, "status": {"podIP": "10.0.0.%[3]d"}}`, name, more, second)
}

func TestWatchedObjectsEqualDecodedOnes(t *testing.T) {
	text := `{"metadata": {"namespace": "n", "name": "p", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z",
"labels": {"pod-template-hash": "h"}, "annotations": {"chancery.dev/exclude-inbound-ports": "9", "other": ""},
"ownerReferences": [{"kind": "ReplicaSet", "name": "web-h"}]}, "spec": {"nodeName": "a", "hostNetwork": true},
"status": {"podIP": "10.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]}}`
	r := New([]string{"c"})
	r.podHandler("c").Replace([]*podwatch.Pod{record(t, text)})
	want := Decode("c", Pods, []byte(text), "")
	if named := namingwatch.PodsOf(record(t, text))[0]; !reflect.DeepEqual(named, want.named) {
		t.Errorf("naming gets %+v, want %+v", named, want.named)
	}
	want.named = nil
	if !r.Get(want.Key).same(want) {
		t.Errorf("got %+v, want %+v", r.Get(want.Key), want)
	}

	ref := `{"addresses": ["10.0.0.1"], "nodeName": "a", "targetRef": {"kind": "Pod", "name": "p", "uid": "u"}}`
	for _, endpoints := range []string{"", ref, ref + `, {"addresses": ["10.0.0.2"]}`,
		`{"addresses": ["10.0.0.1"], "targetRef": {"kind": "Pod", "namespace": "other", "name": "p"}}`} {
		text := `{"metadata": {"namespace": "n", "name": "s", "labels": {"kubernetes.io/service-name": "web"}},
"ports": [{"name": "http", "port": 80}], "endpoints": [` + endpoints + `]}`
		slice := parsed[discoveryv1.EndpointSlice](t, text)
		got := decodeTyped("c", Slices, slice)
		if want := Decode("c", Slices, []byte(text), ""); !got.same(want) || got.size != want.size {
			t.Errorf("got %+v, want %+v", got, want)
		}
		if got, want := fmt.Sprint(got.forNaming()), fmt.Sprint(namingwatch.SliceOf(slice)); got != want {
			t.Errorf("naming gets %s, want %s", got, want)
		}
	}
}

func TestTypedNodesHaveNoNamespace(t *testing.T) {
	const text = `{"metadata": {"namespace": "stray", "name": "a", "labels": {"topology.kubernetes.io/zone": "z"}}}`
	got := decodeTyped("c", Nodes, parsed[corev1.Node](t, text))
	want := Decode("c", Nodes, []byte(text), "")
	if got.Name != (Name{"", "a"}) || !got.same(want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestOldestPodsCountInAnyOrder(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	r := New([]string{"c"})
	h := r.podHandler("c")
	changes := r.Watch()
	h.Replace([]*podwatch.Pod{record(t, podText("first", 0, ""))})
	space := r.pods["c"].spaces["n"]
	space.Limit.Count = 4
	space.excess = 2
	live := map[int]*podwatch.Pod{}
	before := map[netip.Addr]bool{}
	for range 500 {
		switch i := 1 + random.IntN(12); {
		case live[i] != nil && random.IntN(2) == 0:
			h.Drop(live[i])
			delete(live, i)
		default:
			live[i] = record(t, podText(fmt.Sprint("p", i), i, ""))
			h.Put(live[i])
		}
		changed := changes.Take()
		counted := 1
		for i := 1; i <= 12; i++ {
			want := live[i] != nil && counted < 4
			if want {
				counted++
			}
			a := netip.AddrFrom4([4]byte{10, 0, 0, byte(i)})
			key := Key{"c", Pods, Name{"n", fmt.Sprint("p", i)}}
			if (r.Get(key) != nil) != want || (len(r.Holders(a)) == 1) != want {
				t.Fatalf("pod %d should count: %v; the pods are %v", i, want, live)
			}
			if before[a] != want && !(changed.Addresses[a] && changed.Objects[key]) {
				t.Fatalf("the change of pod %d is not reported", i)
			}
			before[a] = want
		}
		if over := len(live) + 1 - counted; len(slices.Collect(r.AllPods())) != counted ||
			len(r.Invalid()) != min(over, 3) {
			t.Fatalf("%d pods are listed, and %d of %d reported", len(r.List(Pods)), len(r.Invalid()), over)
		}
	}
	if h.Replace(nil); len(r.pods["c"].spaces)+len(r.Addresses())+len(r.Invalid()) != 0 {
		t.Errorf("after an empty list there are %v, %v", r.Addresses(), r.Invalid())
	}
}

func TestOversizedPodKeepsItsLastVersion(t *testing.T) {
	r := New([]string{"c"})
	h := r.podHandler("c")
	large := fmt.Sprintf(`"annotations": {"istio.io/x": %q},`, strings.Repeat("x", maxMetadata))
	h.Replace([]*podwatch.Pod{record(t, podText("a", 1, "")), record(t, podText("b", 2, large))})
	h.Put(record(t, podText("a", 1, large)))
	if all := r.Invalid(); len(all) != 2 || !all[0].LastGood || all[1].LastGood || len(r.List(Pods)) != 1 {
		t.Errorf("invalid are %+v", all)
	}
	h.Drop(record(t, podText("a", 1, large)))
	if h.Replace(nil); len(r.Invalid())+len(r.List(Pods)) != 0 {
		t.Errorf("invalid are still %+v", r.Invalid())
	}
}

func TestMultimap(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	var m multimap[int, int]
	want := map[int][]int{}
	for range 2000 {
		key := random.IntN(3)
		v := random.IntN(4)
		want[key] = slices.DeleteFunc(want[key], func(x int) bool { return x == v })
		if random.IntN(2) == 0 {
			m.add(key, v)
			want[key] = append(want[key], v)
		} else {
			m.remove(key, v)
		}
		if slices.Sort(want[key]); !slices.Equal(slices.Sorted(m.of(key)), want[key]) {
			t.Fatalf("key %d has %v, want %v", key, slices.Sorted(m.of(key)), want[key])
		}
	}
}
