package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/apiserver/serverpod"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestScopedAdmin runs the section on teams in docs/operate/admin.md through each transport.
func TestScopedAdmin(t *testing.T) {
	if testing.Short() {
		t.Skip("runs servers: not under -short")
	}
	page := between(t, string(pkitest.Must(os.ReadFile("../../docs/operate/admin.md"))),
		"\n## Administration by teams\n", "\n## Console\n")
	scopes := between(t, page, "scopes:\n", "```")
	t.Run("tls", func(t *testing.T) {
		t.Parallel()
		s := initialized(t, "").withRoles(scopes)
		s.serve()
		local, _, _ := s.laptops()
		local.expect(between(t, page, "admin-cert create /", "\n"), 0, "scoped")
		env := []string{cli.AdminEnv + "=tls://" + s.adminAddress(), "CHANCERY_ADMIN_CREDENTIALS=sam"}
		useScope(page, local, laptop{t, local.dir, env})
	})
	t.Run("kubernetes", func(t *testing.T) {
		if !process.Full() {
			t.Skip("it starts an API server; set CHANCERY_FULL=1")
		}
		t.Parallel()
		api := apiserver.Start(t, "")
		s := initialized(t, "")
		tools := filepath.Join(process.Tool(t, "kubernetes"), "bin")
		scopes := scopes + "  kubernetesGroups: [shoppers]\n"
		s.write("values.json", `{"image": "chancery", "server": {"config": {"scopes": `+
			`[{"name": "shop", "idPaths": ["/shop"], "kubernetesGroups": ["shoppers"]}]}}}`)
		kubectl := fmt.Sprintf("%s/kubectl --kubeconfig %s --cache-dir cache ", tools, api.AdminKubeconfig)
		s.sh(fmt.Sprintf("%s/helm template chancery %s/deploy/helm/chancery -n default --kube-version 1.34.0 "+
			"-s templates/admin.yaml -f values.json | %s create --validate=false -f -", tools, process.Root(t), kubectl))
		s.withRoles(scopes + "kubernetesAdmins: {}\n")
		s.withCluster(api).serve()
		serverpod.Create(t, api, "chancery-0", s.sh("cat roots.pem"), s.adminAddress())
		local, _, _ := s.laptops()
		user := func(name, group string) laptop {
			file := local.path(name + ".conf")
			pkitest.Must(0, api.WriteKubeconfig(file, &clientcmdapi.AuthInfo{
				Token:       pkitest.Must(kube.Config(api.AdminKubeconfig)).BearerToken,
				Impersonate: name, ImpersonateGroups: []string{group},
			}))
			return laptop{t, local.dir, []string{cli.AdminEnv + "=kubernetes://default/chancery-0?kubeconfig=" + file}}
		}
		sam := user("sam", "shoppers")
		await := func(l laptop, want string) {
			process.Eventually(t, process.Timeout, "RBAC has the bindings", func() error {
				if o := l.run("whoami"); !strings.Contains(o.stdout+o.stderr, want) {
					return fmt.Errorf("%+v", o)
				}
				return nil
			})
		}
		await(sam, "scoped")
		useScope(page, local, sam)

		// The role needs both the verb and a scope.
		s.sh(kubectl + "create clusterrolebinding eve --clusterrole chancery-scoped --user eve")
		await(user("eve", "others"), "neither an admin nor a viewer")
		s.sh(kubectl + `patch clusterrole chancery-scoped --type json -p '[{"op": "remove", "path": "/rules/0"}]'`)
		await(sam, "neither an admin nor a viewer")
	})
}

// withCluster replaces the site's cluster with a real one.
func (s *site) withCluster(api *apiserver.Server) *site {
	var config map[string]any
	pkitest.Must(0, yaml.Unmarshal([]byte(s.sh("cat server.yaml")), &config))
	config["clusters"] = []map[string]any{
		{"name": "k", "issuer": api.Issuer, "audiences": []string{"chancery"}, "kubeconfig": api.AdminKubeconfig},
	}
	s.write("server.yaml", string(pkitest.Must(json.Marshal(config))))
	return s
}

// useScope runs the page's commands as the admin of the scope shop. local is on the admin socket.
func useScope(page string, local, sam laptop) {
	local.expect("registration create --id /shop2/web --group shop2 --selector user:web", 0, "")
	local.expect("join-token create --name shop2-1", 0, "")
	local.expect("revoke spiffe://cluster.local/shop2/db", 0, "")
	for line := range strings.Lines(between(sam.t, page, "chancery whoami\n", "```")) {
		if o := sam.expect(strings.TrimPrefix(line, "chancery "), 0, ""); strings.Contains(o.stdout+o.stderr, "shop2") {
			sam.t.Errorf("%s shows another team: %+v", line, o)
		}
	}
	sam.expect("whoami", 0, `^Role: +scoped\nScopes: +shop$`)
	sam.expect("revoke list", 0, `/shop/web .*restored(?s:.*)node @machines/shop-1`)
	sam.expect("join-token list", 0, `shop-1`)
	sam.expect("machine ca-pin", 0, `^\w{32}$`)
	sam.write("all.yaml", "registrations: [{spiffeId: /shop/new, group: shop, selectors: [user:new]}]\n")
	sam.expect("registration apply -f all.yaml --prune", 0, `/shop/db`)
	local.expect("registration list", 0, `(?s)/shop2/web.*/shop/new`)
	local.expect("whoami", 0, `^Role: +admin\nTrust`)
	for line, refusal := range map[string]string{
		"registration create --id /shop2/web --group shop --selector user:web": `"/shop2/web" is outside your scope`,
		"join-token create --name shop-2 --id /admin/alice":                    `"/admin/alice" is outside your scope`,
		"restore spiffe://cluster.local/shop2/db":                              `is outside your scope`,
		"revoke --issued-before 1s":                                            `only an admin`,
		"admin-cert create /admin/alice --write stolen":                        `needs the role admin`,
		"rotate status": `needs the role viewer`,
	} {
		sam.expect(line, 1, refusal)
	}
}

func TestScopedAdminWithSeveralReplicas(t *testing.T) {
	t.Parallel()
	const config = "scopes: [{name: shop, admins: [spiffe://cluster.local/admin/sam], idPaths: [/ns]}]\n"
	_, _, state := database(t)
	first := initialized(t, state("ca-1")).withRoles(config)
	first.sh("sed -i 's/^profile:.*/profile: {keyTypes: [p256, rsa]}/' server.yaml")
	first.serve()
	second := first.second(state("ca-2")).withRoles(config)
	second.serve()
	second.agent()
	serial := second.serial()
	local, _, _ := first.laptops()
	local.expect("admin-cert create /admin/sam --write sam --key-type p384", 1, "")
	local.expect("admin-cert create /admin/sam --write sam --key-type rsa", 0, "scoped")
	both := "tls://" + first.adminAddress() + "," + second.adminAddress()
	sam := laptop{t, local.dir, []string{cli.AdminEnv + "=" + both, "CHANCERY_ADMIN_CREDENTIALS=sam"}}

	sam.expect("revoke "+serial+" --admin tls://"+first.adminAddress(), 1, "add the replica that issued it")
	sam.expect("revoke abcd", 1, "no unexpired certificate of your scope")
	sam.expect("revoke "+serial+" --wait 30s", 0, serial)
	local.expect("revoke list", 0, serial)
}
