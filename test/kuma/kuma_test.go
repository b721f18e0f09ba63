package kuma

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// external starts a server that answers with its name.
func external(t *testing.T, name string, start func(http.Handler) *httptest.Server) *httptest.Server {
	s := start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if fmt.Fprint(w, name); r.URL.Path == "/" && name == "httpbin" {
			fmt.Fprint(w, " at ", r.Host)
		}
	}))
	t.Cleanup(s.Close)
	return s
}

func crd(kind, name, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: kuma.io/v1alpha1, kind: %s, metadata: {name: %s}, spec: {%s}}\n", kind, name,
		spec)
}

func service(name, tags string, s *httptest.Server, more string) string {
	return crd("ExternalService", name, fmt.Sprintf("tags: {%s}, networking: {address: '%s', %s}", tags,
		s.Listener.Addr(), more))
}

func permission(name, source, destination string) string {
	return crd("TrafficPermission", name, "sources: [{match: {"+source+"}}], destinations: [{match: {"+destination+"}}]")
}

func meshPermission(lists string) string {
	return "---\n{type: MeshTrafficPermission, name: m, spec: {targetRef: {kind: MeshService, name: httpbin}, " +
		"rules: [{default: {" +
		strings.NewReplacer("WEB", "{spiffeID: {type: Exact, value: 'spiffe://cluster.local/ns/default/sa/web'}}",
			"ALL", "{spiffeID: {type: Prefix, value: 'spiffe://cluster.local/ns/default'}}",
			"BACK", "{spiffeID: {type: Prefix, value: 'spiffe://cluster.local/ns/default/sa/back'}}",
			"PART", "{spiffeID: {type: Prefix, value: 'spiffe://cluster.local/ns/def'}}").Replace(lists) + "}}]}}\n"
}

// The steps build on each other.
func TestRealEnvoys(t *testing.T) {
	const httpbin = "httpbin at localhost"
	z := newZone(t)
	_, port, _ := strings.Cut(external(t, "httpbin", httptest.NewServer).Listener.Addr().String(), ":")
	egressPort := must(process.FreePort())
	files := strings.Replace(string(must(os.ReadFile(filepath.Join(process.Root(t), "deploy/samples/kuma.yaml")))),
		"httpbin.org:80", "localhost:"+port, 1) + fmt.Sprintf(`---
{apiVersion: v1, kind: Service, metadata: {name: egress}, spec: {ports: [{port: %d}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice,
 metadata: {name: egress, labels: {kubernetes.io/service-name: egress}},
 ports: [{port: %[1]d}], endpoints: [{addresses: [127.0.0.1]}]}
`, egressPort)
	z.WriteAtomically(t, "mesh.yaml", files)
	secure := external(t, "us", httptest.NewTLSServer)
	db := external(t, "db", httptest.NewServer)
	tls := fmt.Sprintf("tls: {enabled: true, serverName: example.com, caCert: {inlineString: %q}}",
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}))
	z.Apply(t, service("us", "kuma.io/service: api, kuma.io/protocol: http, region: us", secure, tls)+
		service("eu", "kuma.io/service: api, kuma.io/protocol: http, region: eu", external(t, "eu", httptest.NewServer), "")+
		service("db", "kuma.io/service: db", db, ""))
	z.serve("kuma: {mode: report}")
	web := z.startPod("web", "httpbin", "api", "db")
	backend := z.startPod("backend", "httpbin", "api", "db")
	egress := z.startPod("egress", "db")
	step := func(name string, f func(t *testing.T)) {
		if !t.Run(name, f) {
			t.FailNow()
		}
	}
	step("report", func(t *testing.T) {
		backend.gets(t, "httpbin", httpbin)
		backend.gets(t, "api", "us", "eu")
		z.says(t, "mesh external", "web-to-httpbin\n  would lose access: default/backend, default/egress\n")
		z.says(t, "mesh status", "2 workloads, such as default/backend, would lose access to ExternalService httpbin")
	})
	step("K22", func(t *testing.T) { z.says(t, "mesh status", "cannot be enforced while passthrough is on") })

	z.serve("passthrough: false, kuma: {mode: enforce}")
	step("K4", func(t *testing.T) {
		backend.gets(t, "httpbin", "503")
		web.gets(t, "httpbin", httpbin)
	})
	step("K23", func(t *testing.T) {
		web.gets(t, "api", "503")
		web.gets(t, "db", "closed")
	})
	toDB := permission("db", "app: backend", "kuma.io/service: db")
	step("K21", func(t *testing.T) {
		diff := z.Command(t, "policy", "diff", "@cluster",
			z.WriteAtomically(t, "new.yaml", toDB+service("db", "kuma.io/service: db", secure, "")),
			"--kubeconfig", z.AdminKubeconfig).Must()
		if !strings.Contains(diff, "default/backend gains access to ExternalService db") {
			t.Error(diff)
		}
		z.Apply(t, toDB)
		backend.gets(t, "db", "db")
		z.Apply(t, strings.Replace(toDB, "sources", "source", 1))
		z.says(t, "mesh status", `unknown field "source"`)
		backend.gets(t, "db", "db")
		backend.losesConnection(t, "db", func() { z.Kubectl(t, "delete", "trafficpermission", "db").Must() })
		backend.gets(t, "db", "closed")
	})
	step("K19", func(t *testing.T) {
		z.Apply(t, permission("us", "kuma.io/service: web", "kuma.io/service: api, region: us"))
		web.gets(t, "api", "us")
		z.Apply(t, service("us", "kuma.io/service: api, kuma.io/protocol: http, region: us", secure,
			strings.Replace(tls, "example.com", "other.test", 1)))
		web.counts(t, "api.*ssl.fail_verify_san", web, "api")
		z.Apply(t, service("us", "kuma.io/service: api, kuma.io/protocol: http, region: us", secure, tls))
	})
	step("K5", func(t *testing.T) {
		z.WriteAtomically(t, "mesh.yaml", strings.Replace(files, "2026-01-01", "2026-03-01", 1))
		web.gets(t, "httpbin", "503")
		backend.gets(t, "httpbin", httpbin)
		z.WriteAtomically(t, "mesh.yaml", files)
	})

	z.serve("passthrough: false, kuma: {mode: enforce, egress: default/egress}")
	step("K26", func(t *testing.T) {
		egress.counts(t, "egress_httpbin.rbac.allowed", web, "httpbin")
		egress.counts(t, "egress_httpbin.rbac.denied", backend, "httpbin")
		web.gets(t, "httpbin", httpbin)
		backend.gets(t, "httpbin", "503")
	})
	step("K25", func(t *testing.T) {
		egress.counts(t, "egress_db.rbac.denied", web, "db")
		web.gets(t, "db", "closed")
		backend.gets(t, "api", "503", "403") // a TrafficPermission decides for us, and nothing for eu
		z.Apply(t, toDB)
		backend.gets(t, "db", "db")
		web.gets(t, "db", "closed")
	})
	step("K20", func(t *testing.T) {
		web.gets(t, "api", "us")
		z.Apply(t, permission("eu", "kuma.io/service: '*'", "kuma.io/service: api, region: eu"))
		web.gets(t, "api", "us", "eu")
		backend.gets(t, "api", "eu")
	})
	step("K27,P3", func(t *testing.T) {
		z.WriteAtomically(t, "mesh.yaml", files+meshPermission("allow: [ALL], deny: [WEB]"))
		web.gets(t, "httpbin", "403")
		backend.gets(t, "httpbin", httpbin)
	})
	step("P2,P4,P5", func(t *testing.T) {
		z.WriteAtomically(t, "mesh.yaml", files+meshPermission("allow: [PART], allowWithShadowDeny: [WEB]"))
		backend.gets(t, "httpbin", "403")
		web.gets(t, "httpbin", httpbin)
		egress.counts(t, "egress_httpbin.rbac.shadow_denied", web, "httpbin")
	})

	step("the egress closes a connection without a permission", func(t *testing.T) {
		onDB := func(lists string) string { return files + strings.Replace(meshPermission(lists), "httpbin", "db", 1) }
		z.WriteAtomically(t, "mesh.yaml", onDB("allow: [ALL]"))
		web.gets(t, "db", "db")
		web.losesConnection(t, "db", func() { z.WriteAtomically(t, "mesh.yaml", onDB("allow: [ALL], deny: [WEB]")) })
		backend.gets(t, "db", "db")
	})
	step("a denial's prefix ends anywhere", func(t *testing.T) {
		z.WriteAtomically(t, "mesh.yaml", files+meshPermission("allow: [ALL], deny: [BACK]"))
		egress.counts(t, "egress_httpbin.rbac.denied", backend, "httpbin")
		backend.gets(t, "httpbin", "403")
		web.gets(t, "httpbin", httpbin)
	})
	step("invalid and unsupported objects close their targets", func(t *testing.T) {
		typo := meshPermission("allow: [ALL], denny: [WEB]")
		z.WriteAtomically(t, "mesh.yaml", files+strings.Replace(typo, "name: m,", "name: typo,", 1))
		web.gets(t, "httpbin", "403")
		backend.gets(t, "db", "db")
		z.Apply(t, service("db", "kuma.io/service: db", db, "tls: {enabled: true, caCert: {file: relative.pem}}"))
		backend.gets(t, "db", "closed")
		z.WriteAtomically(t, "mesh.yaml", files+meshPermission("allow: [PART], allowWithShadowDeny: [WEB]"))
		web.gets(t, "httpbin", httpbin)
	})

	z.serve("passthrough: false, kuma: {mode: report, egress: default/egress}")
	step("report at the egress", func(t *testing.T) {
		backend.gets(t, "httpbin", httpbin)
		egress.counts(t, "egress_httpbin.rbac.shadow_denied", backend, "httpbin")
		backend.gets(t, "db", "closed") // its TLS settings are unsupported
		for _, p := range []*pod{web, backend, egress} {
			if n := p.stat("update_rejected"); n > 0 {
				t.Errorf("%s rejected %d updates:\n%s", p.Name, n, p.Log())
			}
		}
	})
	step("missing roots leave no plaintext", func(t *testing.T) {
		for source, file := range map[string]string{"secret: ca": "/etc/chancery-secrets/ca/value", "file: /none/ca": "/none/ca"} {
			z.Apply(t, service("db", "kuma.io/service: db", db, ""))
			backend.gets(t, "db", "db")
			z.Apply(t, service("db", "kuma.io/service: db", db, "tls: {enabled: true, caCert: {"+source+"}}"))
			z.says(t, "status", file)
			backend.gets(t, "db", "closed")
		}
	})
}
