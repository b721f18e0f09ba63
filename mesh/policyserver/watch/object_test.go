package watch

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

func TestStrayFieldsAreIgnored(t *testing.T) {
	const own = `"metadata": {"name": "a", "namespace": "tenant"}, "spec": {"action":"DENY"}`
	for _, stray := range []string{
		`"Metadata": "x"`, `"METADATA": {"namespace": "bank", "labels": {"a": "b"}}`, `"Spec": {}`, `"ſpec": 1`,
		`"Kind": 1`, `"status": 1`,
	} {
		for _, fields := range []string{own + "," + stray, stray + "," + own} {
			var o object
			err := json.Unmarshal([]byte("{"+fields+"}"), &o)
			if err != nil || o.Namespace != "tenant" || o.Labels != nil || string(o.spec) != `{"action":"DENY"}` {
				t.Errorf("%s: namespace %s, labels %v, spec %s, error %v", fields, o.Namespace, o.Labels, o.spec, err)
			}
		}
	}
}

func TestListsAreBoundedForEachNamespace(t *testing.T) {
	r := new(Reader)
	one := &feed{r: r, kind: istioKinds[0]}
	other := &feed{r: r, kind: istioKinds[1]}
	spec := json.RawMessage(`"` + strings.Repeat("x", 1<<20-2) + `"`)
	list := func(f *feed, namespace string, n int) (kept int, last *object) {
		trim := r.budget.begin(f)
		for range n {
			last = &object{spec: spec}
			last.Namespace = namespace
			last.Name = "a"
			if trim(last); len(last.spec) == len(spec) {
				kept++
			}
		}
		return kept, last
	}
	list(one, "tenant", 30)
	kept, last := list(other, "tenant", 30)
	if read, _ := other.parse(last); kept != maxListedBytes>>20-30 || len(read.Errors) != 1 || read.Peer != nil {
		t.Errorf("%d objects were kept, and the last is %+v", kept, read.Object)
	}
	for namespace, n := range map[string]int{"bank": 30, "istio-system": 50} {
		if kept, _ := list(other, namespace, n); kept != n {
			t.Errorf("%s: %d of %d objects were kept", namespace, kept, n)
		}
	}
}

func TestFinalizersOfAnInvalidObjectCanBeRemoved(t *testing.T) {
	const bad = `{"kind": "PeerAuthentication", "metadata": {"name": "a", "deletionTimestamp": "2026-01-01T00:00:00Z"}}`
	for operation, want := range map[string]bool{"UPDATE": true, "CREATE": false} {
		w := ask("POST", "application/json", review(operation, istioKinds[0].Group, bad))
		if got := answerOf(t, w).Response.Allowed; got != want {
			t.Errorf("%s: allowed is %t", operation, got)
		}
	}
}

type faultyParser struct{ Sink }

func (faultyParser) Parse(data []byte, _ string) (policy.Object, bool) {
	if strings.Contains(string(data), "bomb") {
		panic("a bug")
	}
	return policy.Object{}, true
}

func TestAPanicClosesOnlyItsObject(t *testing.T) {
	r := &Reader{config: Config{Sink: faultyParser{}}}
	f := &feed{r: r, kind: Kind{Group: "policy.linkerd.io", Kind: "Server", Versions: []string{"v1"}}, log: slog.New(slog.DiscardHandler)}
	o := &object{spec: json.RawMessage(`{"bomb": 1}`)}
	o.Namespace = "tenant"
	o.Name = "a"
	if read, e := f.parse(o); e == nil || read.Ref.Namespace != "tenant" || !strings.Contains(fmt.Sprint(read.Errors), "a bug") {
		t.Errorf("the object is %+v", read.Object)
	}
}
