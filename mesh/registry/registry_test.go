package registry

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

// rules is a restriction whose value is its host. Like the real parsers, it ignores case.
var rules = &Kind{
	Group: "example.io", Kind: "Rule", Resource: "rules", Versions: []string{"v1"}, Persist: true,
	Parse: func(o *Object, data []byte) (any, []policy.Problem) {
		spec := specOf(data)
		if spec.Bad {
			return nil, []policy.Problem{{Field: "spec.bad", Message: "is set"}}
		} else if spec.Odd {
			o.Warnings = []policy.Problem{{Field: "spec.odd", Message: "is ignored"}}
		}
		return spec.Host, nil
	},
	Close: func(_ *Object, data []byte) any { return "closed " + cmp.Or(specOf(data).Host, "*") },
}

type ruleSpec struct {
	Host     string
	Bad, Odd bool
}

func specOf(data []byte) ruleSpec {
	var in struct{ Spec ruleSpec }
	_ = json.Unmarshal(data, &in)
	return in.Spec
}

// rule returns a rule that was created in the given second, with more fields in its spec.
func rule(namespace, name string, second int, more string) *Object {
	return Decode("c", rules, fmt.Appendf(nil, `{"metadata": {"namespace": %q, "name": %q, "uid": "%s%d",
		"creationTimestamp": "2026-01-01T00:%02d:%02dZ"}, "spec": {"host": %[2]q%[7]s}}`,
		namespace, name, name, second, second/60, second%60, more), "")
}

func padding(n int) string { return `, "pad": "` + strings.Repeat("x", n) + `"` }

// values describes the rules in effect.
func values(r *Registry) string {
	var all []string
	for _, o := range r.List(rules) {
		all = append(all, fmt.Sprintf("%s/%s", o.Namespace, o.Value))
	}
	return strings.Join(all, ", ")
}

func expect(t *testing.T, r *Registry, want string) {
	t.Helper()
	if got := values(r); got != want {
		t.Fatalf("in effect: %s; want %s", got, want)
	}
}

func TestInvariant8InvalidObjectKeepsItsLastVersionOrCloses(t *testing.T) {
	const bad = `, "bad": true`
	r := New([]string{"c"}, rules)
	r.Replace("c", rules, []*Object{rule("n", "a", 0, ""), rule("n", "b", 0, bad)})
	r.Put(rule("n", "a", 0, bad))
	expect(t, r, "n/a, n/closed b")
	if s := r.Invalid(); len(s) != 2 || !s[0].LastGood || s[0].Closed || !s[1].Closed || s[1].UID != "b0" {
		t.Errorf("invalid: %+v", s)
	}

	restarted := New([]string{"c"}, rules)
	restarted.Restore(r.Save())
	restarted.Replace("c", rules, []*Object{rule("n", "a", 0, bad), rule("n", "b", 0, bad)})
	expect(t, restarted, "n/a, n/closed b")

	r.Put(rule("n", "a", 1, bad)) // another object of the same name
	r.Put(rule("n", "b", 0, `, "odd": true`))
	expect(t, r, "n/closed a, n/b")
	if warned := r.Warned(); len(warned) != 1 || warned[0].Name.Name != "b" {
		t.Errorf("warned: %v", warned)
	}
	r.Drop(Key{"c", rules, Name{"n", "a"}})
	if expect(t, r, "n/b"); len(r.Invalid()) > 0 {
		t.Errorf("invalid: %+v", r.Invalid())
	}
}

func TestServiceJoinsSlicesAndPods(t *testing.T) {
	r := New([]string{"c"})
	changes := r.Watch()
	set := func(kind *Kind, text string) {
		r.Replace("c", kind, []*Object{Decode("c", kind, []byte(text), "n")})
	}
	set(Services, serviceJSON)
	set(Slices, sliceJSON)
	changes.Take()
	set(Pods, podJSON)
	web := Name{"n", "web"}
	in := r.Service(web)[0]
	if e := in.Endpoints[0]; e.Port(in.Ports[0]) != 8080 || e.Owner == nil || !changes.Take().Services[web] {
		t.Errorf("endpoint: %+v", e)
	}

	full := &quotaFilter{registry: r, part: part{"c", Services}, excess: 1}
	list(full, in.Object)
	if in := r.Service(web)[0]; !in.Closed || len(in.Addresses) != 1 || len(in.Ports) != 1 || len(in.Endpoints) != 0 {
		t.Errorf("a closed Service must keep its address and lose its endpoints: %+v", in)
	}
}
