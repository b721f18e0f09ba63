package envoy_test

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	networkrbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/rbac/v3"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/policytest"
)

// simpleCustom is the input of those cases that have none of their own.
const simpleCustom = "custom-simple-http-in.yaml"

// unused matches Istio's files that are not test cases: copies of other outputs, one for Istio before 1.11, and an
// input without an output.
var unused = regexp.MustCompile(`^(extended-|allow-host-before-111|custom-only-http)`).MatchString

// expected maps each input file in a directory to its test cases, each an ordered list of output files.
func expected(t *testing.T, dir string) map[string][][]string {
	t.Helper()
	outs, err := filepath.Glob(filepath.Join(dir, "*-out*.yaml"))
	if err != nil || len(outs) == 0 {
		t.Fatalf("no outputs in %s: %v", dir, err)
	}
	cases := map[string][]string{} // by name; Glob sorts
	for _, out := range outs {
		name := out[:strings.LastIndex(out, "-out")]
		if !unused(filepath.Base(name)) {
			cases[name] = append(cases[name], out)
		}
	}
	inputs, err := filepath.Glob(filepath.Join(dir, "*-in.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	byInput := map[string][][]string{}
	for _, in := range inputs {
		if !unused(filepath.Base(in)) {
			byInput[in] = nil
		}
	}
	for name, outs := range cases {
		in := name + "-in.yaml"
		if _, own := byInput[in]; !own {
			in = filepath.Join(dir, simpleCustom)
		}
		byInput[in] = append(byInput[in], outs)
	}
	return byInput
}

// meshOf returns the mesh settings with which Istio's own test runs a case.
func meshOf(name string) policy.Mesh {
	m := policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"cluster.local"}, Compat: policy.CompatIstio}
	with := policy.Provider{Type: "grpc", Service: "foo/my-custom-ext-authz.foo.svc.cluster.local", Port: 9000, FailOpen: true, StatusOnError: 403,
		Timeout: 2 * time.Millisecond, MaxBodyBytes: 4096, PartialBody: true}
	switch name {
	case "simple-policy-td-aliases":
		m.TrustDomains = []string{"td1", "cluster.local"}
	case "simple-policy-multiple-td-aliases":
		m.TrustDomains = []string{"td1", "cluster.local", "some-td"}
	case "simple-policy-principal-with-wildcard":
		m.TrustDomains = []string{"td1", "foobar"}
	case "td-aliases-source-principal":
		m.TrustDomains = []string{"new-td", "old-td", "some-trustdomain"}
	case "custom-grpc-provider-no-namespace":
		m.Providers = map[string]policy.Provider{"default": {Type: "grpc", Service: "my-custom-ext-authz.foo.svc.cluster.local", Port: 9000,
			FailOpen: true, StatusOnError: 403}}
	case "custom-grpc-provider", "custom-both-http-tcp":
		m.Providers = map[string]policy.Provider{"default": with}
	case "custom-bad-multiple-providers":
		m.Providers = map[string]policy.Provider{"default": with, "another": with}
	case "custom-http-provider":
		patterns := func(name string) []string { return []string{name, "x-prefix-*", "*-suffix"} }
		m.Providers = map[string]policy.Provider{"default": {
			Type: "http", Service: with.Service, Port: 9000, Timeout: 10 * time.Second, FailOpen: true, StatusOnError: 403,
			MaxBodyBytes: 2048, PartialBody: true, PackAsBytes: true, PathPrefix: "/check",
			IncludeRequestHeaders:      patterns("x-custom-id"),
			IncludeAdditionalHeaders:   map[string]string{"x-header-1": "value-1", "x-header-2": "value-2"},
			HeadersToUpstreamOnAllow:   patterns("Authorization"),
			HeadersToDownstreamOnAllow: patterns("Set-cookie"),
			HeadersToDownstreamOnDeny:  patterns("Set-cookie"),
		}}
	case "custom-bad":
		m.Providers = map[string]policy.Provider{"default": {Type: "grpc", Invalid: "it has no service"}}
	}
	return m
}

// effective parses policies and returns the effective set of the conformance data's workload.
func effective(t testing.TB, data []byte, source string, mesh policy.Mesh) *policy.Effective {
	t.Helper()
	objects, others, err := istio.Options{DefaultNamespace: "foo"}.ParseYAML(data, source)
	if err != nil || len(others) > 0 {
		t.Fatalf("%s: %v, no policies: %v", source, err, others)
	}
	for _, o := range objects {
		if len(o.Errors) > 0 {
			t.Fatalf("%s: %s: %v", source, o.Ref, o.Errors)
		}
	}
	w := policy.Workload{Namespace: "foo", Labels: map[string]string{"app": "httpbin", "version": "v1"}}
	sets := collect.Map([]policy.Workload{w}, attach.NewFixed(nil, mesh, objects).Set)
	if len(sets) != 1 || len(sets[0].Authorizations) != len(objects) {
		t.Fatalf("%s: %d objects, and not all are for the workload: %+v", source, len(objects), sets)
	}
	e, err := policy.NewEffective(sets[0])
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func TestConformanceHTTP(t *testing.T) {
	conform(t, "istio-authz-http", func(c *envoy.Config) []proto.Message { return messages(c.HTTP) }, func() proto.Message { return &hcmv3.HttpFilter{} })
}

func TestConformanceTCP(t *testing.T) {
	conform(t, "istio-authz-tcp", func(c *envoy.Config) []proto.Message { return messages(c.TCP) }, func() proto.Message { return &listenerv3.Filter{} })
}

// conform compares the compiled filters structurally with Istio's expected output, after asUpstream has undone the
// intentional differences.
func conform(t *testing.T, folder string, filters func(*envoy.Config) []proto.Message, empty func() proto.Message) {
	dir := policytest.ConformanceDir(t, folder)
	passed := 0
	cases := 0
	byInput := expected(t, dir)
	for in, wants := range byInput {
		data, err := os.ReadFile(in)
		if err != nil {
			t.Fatal(err)
		}
		ok := len(wants) > 0
		for _, outs := range wants {
			cases++
			name, _, _ := strings.Cut(filepath.Base(outs[0]), "-out")
			config, err := envoy.Compile(effective(t, data, in, meshOf(name)), envoy.Options{})
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			got := filters(config)
			if len(got) != len(outs) {
				t.Errorf("%s: %d filters, expected %d", name, len(got), len(outs))
				ok = false
				continue
			}
			for i, out := range outs {
				want := empty()
				readYAML(t, out, want)
				if name == "allow-only-http" {
					dropPlaceholders(t, got[i].(*listenerv3.Filter))
				}
				if g := asUpstream(t, got[i]); !proto.Equal(g, canonical(t, withMethodsInAnyCase(t, want))) {
					t.Errorf("%s is not as expected, but\n%s", filepath.Base(out), text(t, g))
					ok = false
				}
			}
		}
		if ok {
			passed++
		}
	}
	fmt.Printf("conformance: %d of %d passed (%s, inputs; of them %d cases)\n", passed, len(byInput), folder, cases)
}

// withMethodsInAnyCase returns an expected filter that ignores the case of methods, as Istio 1.32 does. The
// data of earlier versions therefore demands the same as today's.
func withMethodsInAnyCase(t *testing.T, filter proto.Message) proto.Message {
	t.Helper()
	filter = proto.Clone(filter)
	err := protorange.Range(filter.ProtoReflect(), func(path protopath.Values) error {
		if m, ok := path.Index(-1).Value.Interface().(protoreflect.Message); ok {
			if h, ok := m.Interface().(*routev3.HeaderMatcher); ok && h.Name == ":method" && h.GetStringMatch() != nil {
				h.GetStringMatch().IgnoreCase = true
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return filter
}

// dropPlaceholders removes the rules that match no caller. Where TCP leaves no rule of a policy, Istio writes none.
func dropPlaceholders(t *testing.T, f *listenerv3.Filter) {
	t.Helper()
	config := new(networkrbacv3.RBAC)
	if err := f.GetTypedConfig().UnmarshalTo(config); err != nil {
		t.Fatal(err)
	}
	maps.DeleteFunc(config.GetRules().GetPolicies(), func(_ string, p *rbacv3.Policy) bool {
		return len(p.Principals) == 1 && p.Principals[0].GetNotId().GetAny()
	})
	if err := f.GetTypedConfig().MarshalFrom(config); err != nil {
		t.Fatal(err)
	}
}

func messages[M proto.Message](in []M) []proto.Message {
	out := make([]proto.Message, len(in))
	for i, m := range in {
		out[i] = m
	}
	return out
}

func readYAML(t testing.TB, file string, into proto.Message) {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	j, err := yaml.YAMLToJSON(data)
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	if err := protojson.Unmarshal(j, into); err != nil {
		t.Fatalf("%s: %v", file, err)
	}
}

func text(t testing.TB, m proto.Message) string {
	t.Helper()
	b, err := envoy.JSON(m)
	if err == nil {
		b, err = yaml.JSONToYAML(b)
	}
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// canonical repacks Any fields so that equal messages have equal bytes. It also lowercases header names, which are
// case-insensitive, as the compiler does.
func canonical(t testing.TB, m proto.Message) proto.Message {
	return rewrite(t, m, func(field protoreflect.FullName, s string) string {
		if field == "envoy.config.route.v3.HeaderMatcher.name" {
			return strings.ToLower(s)
		}
		return s
	})
}

// asUpstream undoes the intentional differences from Istio's output. Our claim presence check also matches line breaks.
// Istio's policy prefix for a provider also matches providers whose names merely start with it, its namespace pattern
// can match past the namespace segment, and its "any principal" also matches certificates without a SPIFFE ID.
func asUpstream(t testing.TB, m proto.Message) proto.Message {
	return rewrite(t, m, func(_ protoreflect.FullName, s string) string {
		switch s {
		case "(?s).+", "spiffe://.+":
			return ".+"
		case "istio-ext-authz-default-ns[":
			return "istio-ext-authz-default"
		}
		return strings.Replace(s, ".*/ns/[^/]*", ".*/ns/.*", 1)
	})
}

// rewrite returns a copy of the message with change applied to its strings, including those inside Any fields.
func rewrite(t testing.TB, m proto.Message, change func(protoreflect.FullName, string) string) proto.Message {
	t.Helper()
	m = proto.Clone(m)
	if a, ok := m.(*anypb.Any); ok {
		inner, err := a.UnmarshalNew()
		if err != nil {
			t.Fatal(err)
		}
		a, err := envoy.Pack(rewrite(t, inner, change))
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	r := m.ProtoReflect()
	value := func(f protoreflect.FieldDescriptor, v protoreflect.Value) protoreflect.Value {
		switch f.Kind() {
		case protoreflect.MessageKind:
			return protoreflect.ValueOfMessage(rewrite(t, v.Message().Interface(), change).ProtoReflect())
		case protoreflect.StringKind:
			return protoreflect.ValueOfString(change(f.FullName(), v.String()))
		}
		return v
	}
	r.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.IsMap():
			v.Map().Range(func(k protoreflect.MapKey, x protoreflect.Value) bool {
				v.Map().Set(k, value(f.MapValue(), x))
				return true
			})
		case f.IsList():
			for i := range v.List().Len() {
				v.List().Set(i, value(f, v.List().Get(i)))
			}
		default:
			r.Set(f, value(f, v))
		}
		return true
	})
	return m
}
