package control

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// Without a Service or a policy, nothing but the document announces a new trust domain.
func TestKumaFollowsAMigration(t *testing.T) {
	const objects = `{type: ExternalService, name: pay, tags: {kuma.io/service: pay}, networking: {address: "pay:1"}}
---
{type: MeshTrafficPermission, name: p, spec: {rules: [{default: {allow: [
 {spiffeID: {type: Exact, value: "spiffe://old/job"}}, {spiffeID: {type: Exact, value: "spiffe://other/x"}}]}}]}}`
	synctest.Test(t, func(t *testing.T) {
		authority := new(fakeAuthority)
		m := &fileMesh{T: t, file: filepath.Join(t.TempDir(), "mesh.yaml")}
		m.write(objects)
		config := Config{Files: []string{m.file}, Passthrough: new(true), Kuma: kuma.Config{Mode: kuma.Enforce}}
		c, _ := startMeshIn(t, config, func(env *Env) {
			env.Policies = nil
			env.Authority = authority
			env.Domain = pkitest.Must(trust.ParseDomain("old"))
		})
		m.write(objects)
		if got := fmt.Sprint(c.Publishers.MigrationBreaks("other")); !strings.Contains(got, "spiffe://other/x would match") {
			t.Errorf("the plan has %s", got)
		}
		authority.doc.Store(&document.Document{Domains: map[string]*document.DomainState{"old": {Domain: "new"}}})
		authority.adopted.Notify()
		synctest.Wait()
		if c.Publishers.meshWide.kuma.compiled.Load().Destinations[0].External.Backends[0].DecideAtEgress("spiffe://new/job").Deny {
			t.Error("the new name is denied")
		}
	})
}
