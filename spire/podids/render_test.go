package podids

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

func samplePod() *Pod {
	return &Pod{
		Meta: Meta{
			Name: "web-0", GenerateName: "web-", Namespace: "shop", UID: "u1",
			Labels:          map[string]string{"app": "web", "app.kubernetes.io/name": "store"},
			Annotations:     map[string]string{"spiffe.io/path": "team/a", "escape": "x/ns/bank/y"},
			OwnerReferences: []metav1.OwnerReference{{Kind: "StatefulSet", Name: "web", UID: "o1"}},
		},
		Spec: Spec{
			ServiceAccountName: "web", NodeName: "n1", Hostname: "web-0", Subdomain: "peers",
			Containers: []Container{{Name: "app", Image: "web:1"}},
		},
		NamespaceLabels: map[string]string{"tier": "prod"},
		Node: &Node{
			Meta: Meta{Name: "n1", UID: "nu", Labels: map[string]string{"zone": "a"}},
			Spec: corev1.NodeSpec{ProviderID: "i-1"},
		},
		Services: func() []string { return []string{"web", "peers"} },
	}
}

// renderer takes the specs of objects, oldest first.
func renderer(specs ...string) *Renderer {
	r := &Renderer{
		Domains:     []trust.Domain{must(trust.ParseDomain("example.org")), must(trust.ParseDomain("former.org"))},
		ClusterName: "east", ClusterDomain: "cluster.local",
		Taken: func(id trust.ID) error {
			if id.Path() == "/admin/ann" {
				return errors.New("taken")
			}
			return nil
		},
	}
	for i, spec := range specs {
		meta := metav1.ObjectMeta{UID: types.UID(fmt.Sprint(100 - i)), CreationTimestamp: metav1.Unix(int64(i), 0)}
		r.Objects = append(r.Objects, Parse(&meta, must(yaml.YAMLToJSON([]byte("{"+spec+"}")))))
	}
	slices.SortFunc(r.Objects, Compare)
	return r
}

// id returns the field for a template of a path.
func id(path string) string {
	return "spiffeIDTemplate: 'spiffe://{{ .TrustDomain }}" + path + "'"
}

func describe(results []Result) string {
	var all []string
	for _, r := range results {
		switch {
		case r.Failed != nil:
			all = append(all, "failed")
		case r.Refused != nil:
			all = append(all, "refused")
		default:
			all = append(all, strings.Join(append([]string{r.ID.Path()}, r.DNSNames...), " "))
		}
	}
	return strings.Join(all, "; ")
}

// The expected results follow the source of spire-controller-manager at commit 430567c, and SPIRE's rule for hints.
func TestResultsAreThoseOfSPIRE(t *testing.T) {
	fallback := id("/fallback") + ", fallback: true"
	selectors := func(list string) string { return id("/a") + ", workloadSelectorTemplates: [" + list + "]" }
	for _, c := range []struct {
		name  string
		specs []string
		want  string
	}{
		{"the chart's default", []string{id("/ns/{{ .PodMeta.Namespace }}/sa/{{ .PodSpec.ServiceAccountName }}")},
			"/ns/shop/sa/web"},
		{"the cluster", []string{id("/{{ .ClusterName }}/{{ .ClusterDomain }}")}, "/east/cluster.local"},
		{"the pod", []string{id("/{{ .PodMeta.Name }}/{{ .PodMeta.UID }}/{{ .PodSpec.NodeName }}")}, "/web-0/u1/n1"},
		{"the node", []string{id("/{{ .NodeMeta.UID }}/{{ .NodeMeta.Labels.zone }}/{{ .NodeSpec.ProviderID }}")}, "/nu/a/i-1"},
		{"a label", []string{id(`/{{ index .PodMeta.Labels "app.kubernetes.io/name" }}`)}, "/store"},
		{"an annotation", []string{id(`/{{ index .PodMeta.Annotations "spiffe.io/path" }}`)}, "/team/a"},
		{"with", []string{id(`/{{ with index .PodMeta.Labels "no" }}{{ . }}{{ else }}other{{ end }}`)}, "/other"},
		{"an owner", []string{id("{{ range .PodMeta.OwnerReferences }}/{{ .Kind }}/{{ .Name }}{{ end }}")}, "/StatefulSet/web"},
		{"a container", []string{id("/{{ (index .PodSpec.Containers 0).Name }}")}, "/app"},
		{"a literal trust domain", []string{"spiffeIDTemplate: spiffe://example.org/a"}, "/a"},
		{"another trust domain", []string{"spiffeIDTemplate: spiffe://other.org/a"}, "failed"},
		{"a missing label by index", []string{id(`/a/{{ index .PodMeta.Labels "no" }}`)}, "failed"},
		{"a missing label by field", []string{id("/{{ .PodMeta.Labels.no }}")}, "failed"},
		{"a character that IDs lack", []string{id("/{{ (index .PodSpec.Containers 0).Image }}")}, "failed"},
		{"an unknown function", []string{id("/{{ lower .PodMeta.Name }}"), fallback}, "/fallback"},
		{"no template", []string{"hint: a"}, ""},

		{"both selectors match", []string{id("/a") + ", podSelector: {matchLabels: {app: web}}, " +
			"namespaceSelector: {matchExpressions: [{key: tier, operator: In, values: [prod]}]}"}, "/a"},
		{"another pod", []string{id("/a") + ", podSelector: {matchLabels: {app: db}}, namespaceSelector: {}"}, ""},
		{"another namespace", []string{id("/a") + ", namespaceSelector: {matchLabels: {tier: test}}"}, ""},
		{"workload selectors match", []string{selectors("'k8s:ns:{{ .PodMeta.Namespace }}', 'k8s:sa:web', " +
			"'k8s:pod-label:app:web', 'k8s:pod-name:web-0', 'k8s:pod-uid:u1', 'k8s:node-name:n1', " +
			"'k8s:pod-owner:StatefulSet:web', 'k8s:pod-owner-uid:StatefulSet:o1'")}, "/a"},
		{"one does not, and still displaces the fallback", []string{selectors("'k8s:ns:shop', 'k8s:sa:db'"), fallback}, ""},
		{"a malformed selector", []string{selectors("k8s"), fallback}, "failed; /fallback"},

		{"every object counts", []string{id("/b"), id("/a")}, "/b; /a"},
		{"an older fallback yields", []string{fallback, id("/a")}, "/a"},
		{"all fallbacks apply", []string{fallback, id("/b") + ", fallback: true"}, "/fallback; /b"},
		{"a template's error yields the fallback", []string{id("/{{ .PodMeta.Typo }}"), fallback}, "failed; /fallback"},
		{"the oldest of one ID", []string{id("/a") + ", dnsNameTemplates: [old]", id("/a") + ", dnsNameTemplates: [new]"}, "/a old"},
		{"the oldest of one hint", []string{id("/b") + ", hint: x", id("/a") + ", hint: x", id("/c") + ", hint: z"}, "/b; /c"},

		{"names keep their order", []string{id("/a") + ", dnsNameTemplates: [z, '{{ .PodSpec.Hostname }}.{{ .PodSpec.Subdomain }}', z]"},
			"/a z web-0.peers"},
		{"the names of Services follow, sorted", []string{id("/a") + ", dnsNameTemplates: [web.shop], autoPopulateDNSNames: true"},
			"/a web.shop peers peers.shop peers.shop.svc peers.shop.svc.cluster.local web web.shop.svc web.shop.svc.cluster.local"},
		{"an invalid name fails only at the server", []string{id("/a") + ", dnsNameTemplates: ['a b']", fallback}, "failed"},
	} {
		if got := describe(renderer(c.specs...).Render(samplePod())); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestRefusalsOverrideSPIREAndYieldNoFallback(t *testing.T) {
	for spec, want := range map[string]string{
		id("/chancery/server"):         "is reserved",
		id("/spire/agent/a"):           "is reserved",
		id("/admin/ann"):               "taken",
		id("/ns/shop/sa/db"):           "another service account",
		id("/ns/bank/sa/web"):          "another service account",
		id("/east/ns/shop/sa/db"):      "another service account",
		id("/ns/shop/sa/web/sa/db"):    "another service account",
		id("/ns/shop/a/ns/bank"):       "another namespace",
		id("/ns/ns/bank/a"):            "another namespace",
		id("/a") + ", admin: true":     "admin is not supported",
		id("/a") + ", downstream: yes": "downstream is not supported",
		id("/a") + ", podselector: {}": `"podselector" is unknown`,

		"spiffeIDTemplate: spiffe://former.org/admin/ann":                    "taken",
		id("/{{ .PodMeta.Annotations.escape }}"):                             "another namespace",
		id("/{{ with $s := .PodSpec }}{{ print $s.HostPID }}{{ end }}"):      "HostPID is not supported",
		id("/{{ if false }}{{ else }}{{ (.PodMeta).GetName }}{{ end }}"):     "GetName is not supported",
		id("/{{ .PodSpec.PriorityClassName }}"):                              "PriorityClassName is not supported",
		id("/a") + ", workloadSelectorTemplates: ['k8s:container-name:app']": `"k8s:container-name" is not supported`,
	} {
		results := renderer(spec, id("/fallback")+", fallback: true").Render(samplePod())
		if len(results) != 1 || !strings.Contains(fmt.Sprint(results[0].Refused), want) {
			t.Errorf("%s: got %+v, want %q", spec, results, want)
		}
	}
}

func TestBoundsAndSettings(t *testing.T) {
	var specs []string
	for i := range maxPerPod + 1 {
		specs = append(specs, id(fmt.Sprint("/ns/shop/", i))+", ttl: 10m, jwtTtl: 1m")
	}
	r := renderer(specs...)
	all := r.Render(samplePod())
	if !all[maxPerPod-1].Served() || all[maxPerPod].Served() || all[0].TTL != 10*time.Minute || all[0].JWTTTL != time.Minute {
		t.Errorf("got %+v", all)
	}
	r.Ignored = []*regexp.Regexp{regexp.MustCompile("ho")}
	if got := r.Render(samplePod()); got != nil {
		t.Errorf("an ignored namespace got %+v", got)
	}
	long := renderer(id("/" + strings.Repeat("a", maxRendered))).Render(samplePod())[0]
	if err := cmp.Or(long.Failed, long.Refused); !strings.Contains(fmt.Sprint(err), "longer than") {
		t.Errorf("a long result: %v", err)
	}
}

func TestLostInAMigration(t *testing.T) {
	for spec, want := range map[string]int{
		id("/pod/{{ .PodMeta.Name }}"):                            0,
		"spiffeIDTemplate: 'spiffe://example.org/a'":              0,
		id("/{{ .TrustDomain }}/a"):                               1,
		id("/a") + ", dnsNameTemplates: ['a.{{ .TrustDomain }}']": 1,
	} {
		r := renderer(spec)
		before := r.Render(samplePod())
		r.Domains = slices.Insert(r.Domains, 0, must(trust.ParseDomain("new.test")))
		if got := len(Lost(before, r.Render(samplePod()))); got != want || !before[0].Served() {
			t.Errorf("%s: %d of %s are lost, want %d", spec, got, describe(before), want)
		}
	}
}

func TestATemplateThatFailsInSPIRETooLeavesTheFallback(t *testing.T) {
	for _, path := range []string{
		"/{{ if false }}{{ .PodSpec.HostPID }}{{ end }}{{ index .PodSpec.Containers 9 }}",
		"/{{ .PodMeta.HostPID }}",
		"/{{ .PodMeta.Labels.Volumes }}{{ .PodSpec.Misspelled }}",
	} {
		results := renderer(id(path), id("/fallback")+", fallback: true").Render(samplePod())
		if len(results) != 2 || results[0].Failed == nil || !results[1].Served() {
			t.Errorf("%s: got %+v", path, results)
		}
	}
}
