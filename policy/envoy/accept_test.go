package envoy_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/test/process"
)

var providers = map[string]policy.Provider{
	"default": {Type: "grpc", Service: "foo/authz.foo.svc.cluster.local", Port: 9000, FailOpen: true, StatusOnError: 503, Timeout: 2 * time.Millisecond,
		MaxBodyBytes: 4096, PartialBody: true},
	"another": {Type: "http", Service: "other.foo.svc.cluster.local", Port: 8000, PathPrefix: "/check", MaxBodyBytes: 1, PackAsBytes: true,
		IncludeRequestHeaders: []string{"x-a", "x-b-*", "*-c", "*"}, IncludeAdditionalHeaders: map[string]string{"x-from": "mesh", "x-also": "%"},
		HeadersToUpstreamOnAllow: []string{"x-up"}, HeadersToDownstreamOnAllow: []string{"x-down"}, HeadersToDownstreamOnDeny: []string{"x-no-*"}},
	"node": {Type: "agent"},
	"bad":  {Type: "grpc", Invalid: "no service"},
}

// accepted fails the test unless real Envoys accept the listeners and ECDS extensions compiled from the sets.
func accepted(t *testing.T, sets []*policy.Set) {
	t.Helper()
	if out, err := try(t, sets); err != nil {
		t.Errorf("Envoy refuses: %v\n%s", err, out)
	}
}

// acceptable is like accepted, but returns the result instead of failing the test.
func acceptable(t *testing.T, sets []*policy.Set) bool {
	t.Helper()
	_, err := try(t, sets)
	return err == nil
}

// try has the newest and the oldest supported Envoy validate the sets.
func try(t *testing.T, sets []*policy.Set) (string, error) {
	t.Helper()
	if out, err := tryOn(t, "envoy", sets); err != nil {
		return out, err
	}
	return tryOn(t, process.OldestEnvoy, sets)
}

func tryOn(t *testing.T, tool string, sets []*policy.Set) (string, error) {
	t.Helper()
	w := &protectedWorkload{dir: t.TempDir(), http: "127.0.0.1:1", tcp: "127.0.0.1:2"}
	var listeners []*listenerv3.Listener
	clusters := map[string]json.RawMessage{}
	for i, set := range sets {
		e, err := policy.NewEffective(set)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range []envoy.Protocol{envoy.ProtocolHTTP, envoy.ProtocolTCP, envoy.ProtocolAuto} {
			o := envoy.ListenerOptions{Name: fmt.Sprint(i, p), Address: netip.AddrPortFrom(loopback, uint16(10000+len(listeners))), Protocol: p,
				Upstream: "workload-tcp", XFFHops: 1, ServerFirst: tool == process.OldestEnvoy}
			l, config, err := envoy.Listener(e, o)
			if err != nil {
				t.Fatal(err)
			}
			w.fromFiles(t, l)
			listeners = append(listeners, l)
			for _, c := range config.Clusters {
				if clusters[c.Name], err = envoy.JSON(c); err != nil {
					t.Fatal(err)
				}
			}
		}
		byPeer, err := envoy.Compile(e, envoy.Options{PeerInRBAC: true, Port: uint16(i % 2 * 80)})
		if err != nil {
			t.Fatal(err)
		}
		listeners = append(listeners, byName(t, w, byPeer, len(listeners)))
	}
	listeners = append(listeners, byName(t, w, envoy.Nothing(), len(listeners)))
	return w.validate(t, tool, listeners, clusters)
}

// byName returns a listener with c's extensions inlined where Envoy would load them over ECDS.
func byName(t *testing.T, w *protectedWorkload, c *envoy.Config, i int) *listenerv3.Listener {
	t.Helper()
	e, err := policy.NewEffective(&policy.Set{Workload: httpbin, Mesh: mesh, Peer: policy.PeerModes{Mode: policy.Permissive}})
	if err != nil {
		t.Fatal(err)
	}
	l, _, err := envoy.Listener(e, envoy.ListenerOptions{Name: fmt.Sprint(i), Address: netip.AddrPortFrom(loopback, uint16(10000+i)), Protocol: envoy.ProtocolAuto, Upstream: "workload-tcp"})
	if err != nil {
		t.Fatal(err)
	}
	w.fromFiles(t, l)
	withExtensions(t, l, c)
	return l
}

// withExtensions prepends c's extensions to the filters of each of the listener's chains.
func withExtensions(t *testing.T, l *listenerv3.Listener, c *envoy.Config) {
	t.Helper()
	extensions, err := c.Served()
	if err != nil {
		t.Fatal(err)
	}
	var http []*hcmv3.HttpFilter
	for _, name := range []string{envoy.HTTPDecode, envoy.HTTPCustom, envoy.HTTPExtAuthz, envoy.HTTPJWT, envoy.HTTPAudit, envoy.HTTPDeny, envoy.HTTPAllow} {
		http = append(http, &hcmv3.HttpFilter{Name: name, ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: extensions[name].GetTypedConfig()}})
	}
	var tcp []*listenerv3.Filter
	for _, name := range []string{envoy.TCPCustom, envoy.TCPExtAuthz, envoy.TCPAudit, envoy.TCPDeny, envoy.TCPAllow,
		envoy.PrecheckDeny, envoy.PrecheckAllow} {
		tcp = append(tcp, &listenerv3.Filter{Name: name, ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: extensions[name].GetTypedConfig()}})
	}
	if len(extensions) != len(http)+len(tcp) {
		t.Fatalf("%d extensions", len(extensions))
	}
	for _, chain := range l.FilterChains {
		if !strings.HasSuffix(chain.Name, "http") {
			chain.Filters = append(append([]*listenerv3.Filter{}, tcp...), chain.Filters...)
			continue
		}
		m := &hcmv3.HttpConnectionManager{}
		if err := chain.Filters[0].GetTypedConfig().UnmarshalTo(m); err != nil {
			t.Fatal(err)
		}
		m.HttpFilters = append(append([]*hcmv3.HttpFilter{}, http...), m.HttpFilters...)
		a, err := envoy.Pack(m)
		if err != nil {
			t.Fatal(err)
		}
		chain.Filters = []*listenerv3.Filter{{Name: "hcm", ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: a}}}
	}
}

func (w *protectedWorkload) validate(t *testing.T, tool string, listeners []*listenerv3.Listener, clusters map[string]json.RawMessage) (string, error) {
	t.Helper()
	var of []json.RawMessage
	for _, c := range clusters {
		of = append(of, c)
	}
	for _, name := range []string{"default", "ROOTCA"} {
		w.write(t, name+".json", map[string]any{})
	}
	file := w.bootstrap(t, listeners, of...)
	if tool == process.OldestEnvoy { // its network ext_authz filter lacks this field, and ignores it over ECDS
		data, err := os.ReadFile(file)
		if err == nil {
			data = regexp.MustCompile(`,\s*"metadataContextNamespaces":\s*\[[^]]*]`).ReplaceAll(data, nil)
			err = os.WriteFile(file, data, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), process.Tool(t, tool), "--mode", "validate", "-c", file, "--log-level", "warning",
		"--use-dynamic-base-id")
	out, err := cmd.CombinedOutput()
	lines := slices.DeleteFunc(strings.Split(string(out), "\n"), func(line string) bool { return strings.Contains(line, "Deprecated field") })
	return strings.Join(lines, "\n"), err
}

// TestConformanceIsAccepted checks that Envoy accepts the config compiled from Istio's conformance inputs, cycling
// through the mTLS and path normalization modes.
func TestConformanceIsAccepted(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(policytest.ConformanceDir(t, ""), "istio-authz-*", "*-in.yaml"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no inputs: %v", err)
	}
	var sets []*policy.Set
	for i, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		objects, _, err := istio.Options{DefaultNamespace: "foo"}.ParseYAML(data, file)
		if err != nil {
			t.Fatal(err)
		}
		m := mesh
		m.Providers = providers
		m.SeveralProviders = true
		m.Paths = []policy.PathNormalization{policy.PathNone, policy.PathBase, policy.PathMerge, policy.PathDecodeMerge}[i%4]
		of := collect.Map([]policy.Workload{httpbin}, attach.NewFixed(nil, m, objects).Set)
		set := *of[0]
		set.Peer.Mode = []policy.Mode{policy.Strict, policy.Permissive, policy.Disable}[i%3]
		sets = append(sets, &set)
	}
	accepted(t, sets)
}

// TestRandomIsAccepted checks that Envoy accepts the config compiled from random policies, JWT rules and providers.
func TestRandomIsAccepted(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var sets []*policy.Set
	for range 60 {
		sets = append(sets, randomSet(r))
	}
	accepted(t, sets)
}

// TestSameBytes checks that compiling the same set always yields byte-identical listeners and extensions.
func TestSameBytes(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 5 {
		set := randomSet(r)
		var first []byte
		for range 4 {
			e, err := policy.NewEffective(set)
			if err != nil {
				t.Fatal(err)
			}
			l, c, err := envoy.Listener(e, envoy.ListenerOptions{Protocol: envoy.ProtocolAuto, Address: netip.AddrPortFrom(loopback, 80)})
			if err != nil {
				t.Fatal(err)
			}
			all, err := proto.MarshalOptions{Deterministic: true}.Marshal(l)
			if err != nil {
				t.Fatal(err)
			}
			extensions, err := c.Served()
			if err != nil {
				t.Fatal(err)
			}
			for _, name := range []string{envoy.HTTPDecode, envoy.HTTPCustom, envoy.HTTPExtAuthz, envoy.HTTPJWT, envoy.HTTPDeny, envoy.HTTPAllow, envoy.TCPDeny, envoy.TCPAllow} {
				all = append(all, extensions[name].GetTypedConfig().GetValue()...)
			}
			if first == nil {
				first = all
			}
			if !bytes.Equal(first, all) {
				t.Fatal("two times compiled, and not the same")
			}
		}
	}
}

func randomSet(r *rand.Rand) *policy.Set {
	m := mesh
	m.Providers = providers
	m.SeveralProviders = r.IntN(2) == 0
	set := &policy.Set{Workload: httpbin, Mesh: m, Peer: policy.PeerModes{Mode: []policy.Mode{policy.Strict, policy.Permissive, policy.Disable}[r.IntN(3)],
		From: &policy.Ref{Kind: "PeerAuthentication", Namespace: "foo", Name: "peer"}, Ports: map[uint16]policy.Mode{80: policy.Strict, 81: policy.Disable}}}
	for i := range 1 + r.IntN(4) {
		a := &policy.Authorization{Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "foo", Name: fmt.Sprint("p", i)},
			Action: []policy.Action{policy.Allow, policy.Deny, policy.Audit, policy.Custom}[r.IntN(4)], DryRun: r.IntN(4) == 0}
		if a.Action == policy.Custom {
			a.Provider = []string{"default", "another", "node", "bad", "absent"}[r.IntN(5)]
		}
		if r.IntN(10) == 0 {
			a.Broken = "not valid"
			a.Action = policy.Deny
		}
		for range r.IntN(4) {
			a.Rules = append(a.Rules, policy.Rule{From: randomClauses(r, peerFields), To: randomClauses(r, requestFields),
				When: append(randomClause(r, peerFields), randomClause(r, requestFields)...)})
		}
		set.Authorizations = append(set.Authorizations, a)
	}
	for i := range r.IntN(3) {
		q := &policy.RequestAuthentication{Ref: policy.Ref{Kind: "RequestAuthentication", Namespace: "foo", Name: fmt.Sprint("r", i)}}
		for range 1 + r.IntN(2) {
			q.Rules = append(q.Rules, policy.JWTRule{
				Issuer: fmt.Sprint("https://issuer", r.IntN(3)), Audiences: []string{"a", "b"}[:r.IntN(3)],
				JWKS:                 []string{"", `{"keys":[]}`, "not json", `{"keys":[{"kty":"oct","k":"AAAA"}]}`}[r.IntN(4)],
				FromHeaders:          []policy.JWTHeader{{Name: "x-token", Prefix: "Bearer "}, {Name: "x-other"}}[:r.IntN(3)],
				FromParams:           []string{"token", "t"}[:r.IntN(3)],
				FromCookies:          []string{"c"}[:r.IntN(2)],
				OutputClaimToHeaders: []policy.ClaimToHeader{{Header: "x-claim", Claim: "a.b"}}[:r.IntN(2)], OutputPayloadToHeader: "x-payload",
				SpaceDelimitedClaims: []string{"roles", "scope"}[:r.IntN(3)], ForwardOriginalToken: r.IntN(2) == 0,
			})
		}
		set.Requests = append(set.Requests, q)
	}
	return set
}

var (
	peerFields = []policy.Field{policy.FieldPrincipal, policy.FieldNamespace, policy.FieldServiceAccount, policy.FieldTrustDomain, policy.FieldSourceIP,
		policy.FieldRemoteIP, policy.FieldRequestPrincipal, policy.FieldAudience, policy.FieldPresenter, policy.FieldClaim, policy.FieldHeader}
	requestFields = []policy.Field{policy.FieldHost, policy.FieldMethod, policy.FieldPath, policy.FieldPort, policy.FieldDestinationIP, policy.FieldSNI,
		policy.FieldMetadata}
)

func randomClauses(r *rand.Rand, fields []policy.Field) []policy.Clause {
	var out []policy.Clause
	for range r.IntN(3) {
		out = append(out, randomClause(r, fields))
	}
	return out
}

func randomClause(r *rand.Rand, fields []policy.Field) policy.Clause {
	var out policy.Clause
	for range 1 + r.IntN(3) {
		m := policy.Match{Field: fields[r.IntN(len(fields))]}
		switch m.Field {
		case policy.FieldClaim:
			m.Key = []string{"a", "b.c", "d"}[:1+r.IntN(3)]
		case policy.FieldHeader:
			m.Key = []string{"x-h"}
		case policy.FieldMetadata:
			m.Key = []string{"envoy.filters.a.b", "c"}
		}
		for range 1 + r.IntN(2) {
			m.Values = append(m.Values, randomValue(r, m.Field))
		}
		if r.IntN(2) == 0 {
			m.Not = append(m.Not, randomValue(r, m.Field))
		}
		out = append(out, m)
	}
	return out
}

// odd has strings with characters that are special in regular expressions and path templates.
var odd = []string{"a", "a/b", "(a", "a)b|c", `\`, "[x]", "a.b", "^$", "ä", "%2e", "{}", "+?"}

func randomValue(r *rand.Rand, f policy.Field) policy.Value {
	text := odd[r.IntN(len(odd))]
	switch f {
	case policy.FieldPort:
		return policy.Value{Type: policy.Port, Number: uint16(1 + r.IntN(65535))}
	case policy.FieldSourceIP, policy.FieldRemoteIP, policy.FieldDestinationIP:
		return policy.Value{Type: policy.Network, Net: netip.MustParsePrefix([]string{"10.0.0.0/8", "1.2.3.4/32", "::/0", "fd00::1/128", "0.0.0.0/0"}[r.IntN(5)])}
	case policy.FieldServiceAccount:
		return policy.Value{Type: policy.Exact, Text: "ns/sa"}
	case policy.FieldPath:
		if r.IntN(3) == 0 {
			return policy.Value{Type: policy.Template, Text: []string{"/{*}", "/a/{*}/b", "/{**}", "/a/{*}/{**}", "/{**}/c.d"}[r.IntN(5)]}
		}
	}
	return policy.Value{Type: []string{policy.Exact, policy.Prefix, policy.Suffix}[r.IntN(3)], Text: text}
}

// TestCompilesOrRefuses checks that a randomly corrupted set either compiles or is rejected with an error, and that a
// set whose filters compile also yields ECDS extensions.
func TestCompilesOrRefuses(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 8))
	compiled := 0
	refused := 0
	for range 300 {
		b, err := randomSet(r).Encode()
		if err != nil {
			t.Fatal(err)
		}
		var tree any
		if err := json.Unmarshal(b, &tree); err != nil {
			t.Fatal(err)
		}
		if b, err = json.Marshal(spoil(r, tree)); err != nil {
			t.Fatal(err)
		}
		set, err := policy.DecodeSet(b)
		if err != nil {
			refused++
			continue
		}
		e, err := policy.NewEffective(set)
		if err != nil {
			refused++
			continue
		}
		_, c, err := envoy.Listener(e, envoy.ListenerOptions{Protocol: envoy.ProtocolAuto, Address: netip.AddrPortFrom(loopback, 80)})
		if err != nil {
			refused++
			continue
		}
		if _, err := c.Served(); err != nil {
			t.Fatalf("filters are compiled, and extensions not: %v", err)
		}
		compiled++
	}
	if compiled < 20 || refused < 20 {
		t.Errorf("%d sets were compiled, and %d refused", compiled, refused)
	}
}

// spoil replaces or deletes a random node of a JSON tree.
func spoil(r *rand.Rand, v any) any {
	if r.IntN(8) > 0 {
		switch v := v.(type) {
		case map[string]any:
			for _, k := range slices.Sorted(maps.Keys(v)) {
				if r.IntN(len(v)) == 0 {
					if v[k] = spoil(r, v[k]); r.IntN(12) == 0 {
						delete(v, k)
					}
					return v
				}
			}
		case []any:
			if len(v) > 0 {
				i := r.IntN(len(v))
				v[i] = spoil(r, v[i])
				return v
			}
		}
	}
	return []any{nil, "", "x", "*", "a/b", "{*}", "10.0.0.0/8", 0, 1, -1, 70000, true, []any{}, map[string]any{}, "ALLOW", "DENY", "CUSTOM", "default", "exact", "prefix", "port",
		"template", "network", "principal", "path", "host", "STRICT", "DISABLE"}[r.IntN(28)]
}
