package destinationrule

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	networking "istio.io/api/networking/v1alpha3"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/test/fields"
)

// object decodes a rule of a namespace from the inside of its spec, in YAML's flow style.
func object(t testing.TB, namespace, spec string) *registry.Object {
	t.Helper()
	data, err := yaml.YAMLToJSON(fmt.Appendf(nil, "{metadata: {name: r}, spec: {%s}}", spec))
	if err != nil {
		t.Fatal(err)
	}
	return registry.Decode("east", Kind, data, namespace)
}

func classes() fields.Table {
	table := fields.Table{
		"host": fields.Enforced, "exportTo": fields.Enforced, "workloadSelector.matchLabels": fields.Enforced,
		"trafficPolicy.portLevelSettings.port.number": fields.Enforced,
		"subsets.name": fields.Irrelevant, "subsets.labels": fields.Irrelevant,
		"subsets.trafficPolicy.portLevelSettings.port.number": fields.Irrelevant,
	}
	for _, policy := range []string{"trafficPolicy.", "subsets.trafficPolicy."} {
		table[policy+"retryBudget.*"] = fields.Irrelevant
		table[policy+"tunnel.*"] = fields.Unsupported
		table[policy+"proxyProtocol.*"] = fields.Unsupported
		for _, level := range []string{policy, policy + "portLevelSettings."} {
			for _, group := range []string{"loadBalancer.*", "connectionPool.*", "outlierDetection.*"} {
				table[level+group] = fields.Irrelevant
			}
			if policy != "trafficPolicy." {
				table[level+"tls.*"] = fields.Unsupported
				continue
			}
			for _, name := range strings.Fields(
				"mode clientCertificate privateKey caCertificates subjectAltNames sni insecureSkipVerify credentialName") {
				table[level+"tls."+name] = fields.Enforced
			}
			for _, name := range []string{"caCertCredentialName", "caCrl"} {
				table[level+"tls."+name] = fields.Unsupported
			}
		}
	}
	return table
}

// withField returns a rule that has the messages on a path, and if set is true, also a value in its last field.
func withField(t *testing.T, path string, set bool) *registry.Object {
	rule := &networking.DestinationRule{Host: "cart"}
	m := rule.ProtoReflect()
	names := strings.Split(path, ".")
	for _, name := range names[:len(names)-1] {
		if f := m.Descriptor().Fields().ByJSONName(name); f.IsList() {
			m = m.Mutable(f).List().AppendMutable().Message()
		} else {
			m = m.Mutable(f).Message()
		}
		switch v := m.Interface().(type) {
		case *networking.ClientTLSSettings:
			v.Mode = networking.ClientTLSSettings_MUTUAL
			v.ClientCertificate = "/cert"
			v.PrivateKey = "/key"
		case *networking.TrafficPolicy_PortTrafficPolicy:
			v.Port = &networking.PortSelector{Number: 80}
		}
	}
	if tls, ok := m.Interface().(*networking.ClientTLSSettings); ok && set && strings.HasSuffix(path, ".credentialName") {
		proto.Reset(tls)
		tls.Mode = networking.ClientTLSSettings_MUTUAL
		tls.CredentialName = "sample"
	} else if set {
		setSample(m, m.Descriptor().Fields().ByJSONName(names[len(names)-1]))
	}
	spec, err := protojson.Marshal(rule)
	if err != nil {
		t.Fatal(err)
	}
	return registry.Decode("east", Kind, fmt.Appendf(nil, `{"metadata": {"name": "r"}, "spec": %s}`, spec), "shop")
}

func setSample(m protoreflect.Message, f protoreflect.FieldDescriptor) {
	text := "/sample"
	if m.Descriptor().Name() == "DestinationRule" {
		text = "sample"
	}
	samples := map[protoreflect.Kind]any{
		protoreflect.StringKind: text, protoreflect.BoolKind: true, protoreflect.EnumKind: protoreflect.EnumNumber(1),
		protoreflect.Int32Kind: int32(1), protoreflect.Int64Kind: int64(1), protoreflect.Uint32Kind: uint32(1),
		protoreflect.Uint64Kind: uint64(1), protoreflect.DoubleKind: 1.0,
	}
	switch {
	case f.IsMap():
		m.Mutable(f).Map().Set(protoreflect.ValueOf("k").MapKey(), protoreflect.ValueOf(samples[f.MapValue().Kind()]))
	case f.IsList():
		m.Mutable(f).List().Append(protoreflect.ValueOf(samples[f.Kind()]))
	case f.Message() != nil: // a duration or a wrapper
		setSample(m.Mutable(f).Message(), f.Message().Fields().Get(0))
	default:
		m.Set(f, protoreflect.ValueOf(samples[f.Kind()]))
	}
}

func TestEveryFieldIsClassified(t *testing.T) {
	table := classes()
	paths := fields.Proto(new(networking.DestinationRule).ProtoReflect().Descriptor())
	table.Check(t, paths)
	for _, path := range paths {
		without := withField(t, path, false)
		with := withField(t, path, true)
		same := reflect.DeepEqual(without.Value, with.Value)
		ok := false
		switch table.Class(path) {
		case fields.Enforced:
			ok = len(with.Errors) == 0 && !same
		case fields.Irrelevant:
			ok = len(with.Errors) == 0 && same && len(with.Warnings) > 0
		case fields.Unsupported:
			ok = with.Closed && with.Value.(*Spec).Rule.TLS.Mode == mesh.Closed
		}
		if !ok {
			t.Errorf("%s does not act as class %d: %+v, errors %v, warnings %v", path, table.Class(path), with.Value,
				with.Errors, with.Warnings)
		}
	}
}

func TestAcceptsWhatIstioAccepts(t *testing.T) {
	const mutual = "tls: {mode: ISTIO_MUTUAL}"
	for rest, warning := range map[string]string{
		mutual + ", connectionPool: {tcp: {connectTimeout: 30ms}}}":                       "connectionPool",
		mutual + ", outlier_detection: {interval: 1h2m0.5s, consecutive5xxErrors: 7}}":    "outlierDetection",
		mutual + ", loadBalancer: {consistentHash: {httpCookie: {name: a, ttl: 0s}}}}":    "loadBalancer",
		mutual + "}, subsets: [{name: a, trafficPolicy: {" + mutual + "}}]":               "subsets",
		mutual + "}, subsets: [{name: a, trafficPolicy: {tls: {mode: DISABLE}}}]":         "subsets",
		mutual + ", portLevelSettings: [{port: {number: 1}, loadBalancer: {simple: 2}}]}": "inherits none",
		"tls: {mode: 3, caCertificates: /dev/null, insecureSkipVerify: true}}":            "has no effect",
		"tls: {mode: ISTIO_MUTUAL, credentialName: a}}":                                   "has no effect",
	} {
		o := object(t, "shop", "host: cart, trafficPolicy: {"+rest)
		if len(o.Errors) > 0 || !reflect.DeepEqual(o.Value.(*Spec).Rule.TLS, mesh.TLS{Mode: mesh.MeshMutual}) ||
			!strings.Contains(fmt.Sprint(o.Warnings), warning) {
			t.Errorf("%s: %+v, errors %v, warnings %v", rest, o.Value, o.Errors, o.Warnings)
		}
	}
}

func TestInvalidRuleClosesItsTarget(t *testing.T) {
	tls := func(s string) string { return "host: cart, trafficPolicy: {tls: {mode: SIMPLE, " + s + "}}" }
	for _, c := range []struct{ spec, problem, target string }{
		{tls("caCertificates: /dev/fd/1"), "outside /dev", "cart [] map[]"},
		{tls("caCertificates: //./proc/self/fd/1"), "outside /proc", "cart [] map[]"},
		{tls("caCertificates: /etc/../dev/zero"), "absolute path", "cart [] map[]"},
		{tls("caCertificates: dev/stdin"), "absolute path", "cart [] map[]"},
		{tls("sni: " + strings.Repeat("a", 256)), "tls.sni", "cart [] map[]"},
		{tls(`sni: "a\0"`), "tls.sni", "cart [] map[]"},
		{tls("subjectAltNames: [" + strings.Repeat("abcdefgh,", 2000) + "]"), "limit is 16384", "cart [] map[]"},
		{tls("sni: " + strings.Repeat("a", maxSpecBytes)), "limit is 262144", "cart [] map[]"},
		{tls("SNI: a") + ", exportTo: [web]", `tls: unknown field "SNI"`, "cart [web] map[]"},
		{tls("caCrl: /a") + ", workloadSelector: {matchLabels: {a: b}}", "caCrl", "cart [.] map[a:b]"},
		{tls("") + ", workloadSelector: {labels: {a: b}}", `"labels"`, "cart [.] map[]"},
		{tls("") + ", workloadSelector: {matchLabels: {a: '*'}}", "wildcard", "cart [.] map[]"},
		{tls("") + ", exportTo: [Web]", "exportTo[0]", "cart [] map[]"},
		{"host: cart, trafficPolicy: {outlierDetection: {interval: 5}}", "spec", "cart [] map[]"},
		{"host: cart, trafficPolicy: {outlierDetection: {interval: soon}}", "interval", "cart [] map[]"},
		{"host: cart}, trafficPolicy: {tls: {mode: SIMPLE}", "indentation", "cart [] map[]"},
		{"host: 'cart:80'", "spec.host", " [] map[]"},
		{"hosts: [cart]", `"hosts"`, " [] map[]"},
	} {
		o := object(t, "shop", c.spec)
		s := o.Value.(*Spec)
		if got := fmt.Sprintf("%s %v %v", s.Host, s.ExportTo, s.Rule.Labels); !o.Closed || got != c.target ||
			!strings.Contains(fmt.Sprint(o.Errors), c.problem) {
			t.Errorf("%.100s: closes %q with errors %v; want %q, %q", c.spec, got, o.Errors, c.target, c.problem)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(`{"host": "*", "exportTo": ["."], "trafficPolicy": {"tls": {"mode": "SIMPLE", "caCertificates": "/a"}}}`)
	f.Add(`{"host": "a", "subsets": [{"trafficPolicy": {"outlierDetection": {"interval": "3m"}}}, null]}`)
	f.Add(`[]`)
	f.Fuzz(func(t *testing.T, spec string) {
		data := []byte(`{"metadata": {"name": "r"}, "spec": ` + spec + `}`)
		if !json.Valid(data) {
			return
		}
		o := registry.Decode("east", Kind, data, "shop")
		s := o.Value.(*Spec)
		unsafe := func(t mesh.TLS) bool { return !t.SafeFiles() }
		if o.Closed != (len(o.Errors) > 0) || anyTLS(&s.Rule, unsafe) {
			t.Errorf("%+v with errors %v", s, o.Errors)
		}
		index(o).For(cart, 1)
	})
}

func TestACredentialNamesAMountedSecret(t *testing.T) {
	const dir = mesh.SecretsDir + "a/"
	for tls, want := range map[string]mesh.TLS{
		`"MUTUAL", "credentialName": "a"`:                             {Mode: mesh.Mutual, CAFile: dir + "ca.crt", CertFile: dir + "tls.crt", KeyFile: dir + "tls.key"},
		`"MUTUAL", "credentialName": "a", "caCertificates": "system"`: {Mode: mesh.Mutual, CertFile: dir + "tls.crt", KeyFile: dir + "tls.key"},
		`"SIMPLE", "credentialName": "a"`:                             {Mode: mesh.Simple, CAFile: dir + "ca.crt"},
		`"MUTUAL", "credentialName": "../a"`:                          mesh.ClosedTLS(),
		`"MUTUAL", "credentialName": "a", "privateKey": "/key"`:       mesh.ClosedTLS(),
	} {
		o := registry.Decode("east", Kind,
			[]byte(`{"metadata": {"name": "r"}, "spec": {"host": "a", "trafficPolicy": {"tls": {"mode": `+tls+`}}}}`), "shop")
		if got := o.Value.(*Spec).Rule.TLS; !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v", tls, got)
		}
	}
}
