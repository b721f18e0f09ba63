package policyserver

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/policy"
)

func known(t *testing.T) *clusters.Clusters {
	t.Helper()
	all, err := clusters.Parse([]clusters.Config{{Name: "east", Kubeconfig: "/east"}, {Name: "here", InCluster: true}, {Name: "files", JWKSFile: "/jwks"}})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestParse(t *testing.T) {
	files := func(f func(*Config)) *Config {
		c := &Config{Files: []string{"/p"}}
		f(c)
		return c
	}
	provider := func(f func(*ProviderConfig)) *Config {
		p := ProviderConfig{Name: "a", Type: "grpc", Service: "ns/authz.example.com", Port: 9000}
		f(&p)
		return files(func(c *Config) { c.Providers = []ProviderConfig{p} })
	}
	hook := func(w WebhookConfig, names ...string) *Config {
		return files(func(c *Config) {
			c.Webhook = &w
			for _, n := range names {
				c.Clusters = append(c.Clusters, ClusterConfig{Name: n})
			}
		})
	}
	for name, tc := range map[string]struct {
		in    *Config
		error string
	}{
		"none":               {},
		"nothing":            {&Config{}, "policy: files and clusters are both empty"},
		"files":              {files(func(*Config) {}), ""},
		"many files":         {&Config{Files: make([]string, maxPaths+1)}, "policy.files: 1001 paths; the limit is 1000"},
		"an empty file":      {&Config{Files: []string{"/a", ""}}, "policy.files[1] is empty"},
		"a file twice":       {&Config{Files: []string{"/a", "/a"}}, "policy.files[1]: /a is listed twice"},
		"default namespace":  {files(func(c *Config) { c.DefaultNamespace = "a/b" }), "policy.defaultNamespace"},
		"root namespace":     {files(func(c *Config) { c.RootNamespace = "a/b" }), "policy.rootNamespace"},
		"paths":              {files(func(c *Config) { c.PathNormalization = "base" }), `policy.pathNormalization: "base" must be one of NONE, BASE`},
		"compat":             {files(func(c *Config) { c.Compat = "linkerd" }), "policy.compat"},
		"cluster":            {&Config{Clusters: []ClusterConfig{{Name: "east"}, {Name: "here", Status: "none"}}}, ""},
		"cluster twice":      {&Config{Clusters: []ClusterConfig{{Name: "east"}, {Name: "east"}}}, `policy.clusters[1].name: "east" is listed twice`},
		"cluster without":    {&Config{Clusters: []ClusterConfig{{}}}, "policy.clusters[0].name is missing"},
		"cluster of files":   {&Config{Clusters: []ClusterConfig{{Name: "files"}}}, `policy.clusters[0].name: cluster "files" has neither`},
		"unknown cluster":    {&Config{Clusters: []ClusterConfig{{Name: "west"}}}, `policy.clusters[0].name: "west" is not in clusters`},
		"status":             {&Config{Clusters: []ClusterConfig{{Name: "east", Status: "off"}}}, "policy.clusters[0].status"},
		"network":            {files(func(c *Config) { c.JWKS.AllowNetworks = []string{"10.0.0.0/8", "10.0.0.1/8"} }), "policy.jwks.allowNetworks[1]"},
		"networks":           {files(func(c *Config) { c.JWKS.AllowNetworks = make([]string, maxNetworks+1) }), "policy.jwks.allowNetworks: 101 networks"},
		"provider":           {provider(func(*ProviderConfig) {}), ""},
		"provider, agent":    {provider(func(p *ProviderConfig) { *p = ProviderConfig{Name: "a", Type: "agent"} }), ""},
		"provider, name":     {provider(func(p *ProviderConfig) { p.Name = "" }), "policy.providers[0].name"},
		"provider, type":     {provider(func(p *ProviderConfig) { p.Type = "GRPC" }), `policy.providers[0].type: "GRPC" must be grpc, http or agent`},
		"provider, service":  {provider(func(p *ProviderConfig) { p.Service = "" }), "policy.providers[0].service"},
		"provider, port":     {provider(func(p *ProviderConfig) { p.Port = 65536 }), "policy.providers[0].port: 65536"},
		"provider, of agent": {provider(func(p *ProviderConfig) { p.Type = "agent" }), "runs on the node itself"},
		"provider, http":     {provider(func(p *ProviderConfig) { p.PathPrefix = "/x" }), "apply only to type http; remove them for grpc"},
		"provider, prefix": {provider(func(p *ProviderConfig) {
			p.Type = "http"
			p.PathPrefix = "x"
		}), "pathPrefix: \"x\" must start with /"},
		"provider, code":    {provider(func(p *ProviderConfig) { p.StatusOnError = 99 }), "statusOnError: 99"},
		"provider, timeout": {provider(func(p *ProviderConfig) { p.Timeout = "1x" }), `timeout: "1x" is not a duration`},
		"provider, patient": {provider(func(p *ProviderConfig) { p.Timeout = "2h" }), "timeout: 2h must be at most"},
		"provider, no body": {provider(func(p *ProviderConfig) { p.PartialBody = true }), "no body is sent without maxBodyBytes"},
		"provider twice": {files(func(c *Config) {
			c.Providers = []ProviderConfig{{Name: "a", Type: "agent"}, {Name: "a", Type: "agent"}}
		}), `policy.providers[1].name: "a" is listed twice`},
		"providers":          {files(func(c *Config) { c.Providers = make([]ProviderConfig, maxProviders+1) }), "policy.providers: 1001 providers"},
		"webhook":            {hook(WebhookConfig{Listen: ":1"}, "east"), ""},
		"webhook of":         {hook(WebhookConfig{Listen: ":1", Cluster: "here"}, "east", "here"), ""},
		"webhook of which":   {hook(WebhookConfig{Listen: ":1"}, "east", "here"), "policy.webhook.cluster is missing: policy.clusters has 2"},
		"webhook of none":    {hook(WebhookConfig{Listen: ":1"}), "policy.webhook.cluster is missing: policy.clusters has 0"},
		"webhook of another": {hook(WebhookConfig{Listen: ":1", Cluster: "west"}, "east"), `policy.webhook.cluster: "west" is not in policy.clusters`},
		"webhook, where":     {hook(WebhookConfig{}, "east"), "policy.webhook.listen is missing"},
		"webhook, address":   {hook(WebhookConfig{Listen: "x"}, "east"), `policy.webhook.listen: "x" is not host:port`},
		"webhook, name":      {hook(WebhookConfig{Listen: ":1", Configuration: "a/b"}, "east"), "policy.webhook.configuration"},
	} {
		_, err := Parse(tc.in, known(t))
		if (err == nil) != (tc.error == "") || (err != nil && !strings.Contains(err.Error(), tc.error)) {
			t.Errorf("%s: %v, want %q", name, err, tc.error)
		}
	}
}

func TestParsed(t *testing.T) {
	p, err := Parse(&Config{
		Clusters: []ClusterConfig{{Name: "here"}, {Name: "east", Status: "none"}}, PathNormalization: "MERGE_SLASHES", Webhook: &WebhookConfig{Listen: "127.0.0.1:0", Cluster: "east"},
		Providers: []ProviderConfig{{Name: "a", Type: "http", Service: "authz", Port: 80, Timeout: "2s", IncludeRequestHeaders: []string{"x"}}},
	}, known(t))
	if err != nil {
		t.Fatal(err)
	}
	if p.clusters[0] != (cluster{"here", "", true, true}) || p.clusters[1] != (cluster{"east", "/east", false, false}) || p.webhookOf != 1 || p.webhook.Configuration != "chancery-policy" ||
		p.config.DefaultNamespace != "default" || p.mesh.Paths != policy.PathMerge {
		t.Errorf("%+v", p)
	}
	if a := p.mesh.Providers["a"]; a.Timeout != 2*time.Second || a.Port != 80 || a.Service != "authz" || len(a.IncludeRequestHeaders) != 1 {
		t.Errorf("%+v", a)
	}
}
