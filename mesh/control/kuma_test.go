package control

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh/kuma"
)

// Without a Service or a policy, nothing but the document announces a new trust domain.
func TestKumaFollowsAMigration(t *testing.T) {
	const objects = `{type: ExternalService, name: pay, tags: {kuma.io/service: pay}, networking: {address: "pay:1"}}
---
{type: MeshTrafficPermission, name: p, spec: {rules: [{default: {allow: [
 {spiffeID: {type: Exact, value: "spiffe://old/job"}}, {spiffeID: {type: Exact, value: "spiffe://other/x"}}]}}]}}`
	synctest.Test(t, func(t *testing.T) {
		var adopted notify.Signal
		var domains atomic.Pointer[[]string]
		domains.Store(&[]string{"old"})
		m := &fileMesh{T: t, file: filepath.Join(t.TempDir(), "mesh.yaml")}
		m.write(objects)
		config := Config{Files: []string{m.file}, Passthrough: new(true), Kuma: kuma.Config{Mode: kuma.Enforce}}
		c, _ := startMeshIn(t, config, func(env *Env) {
			env.Policies = nil
			env.NextDocument = adopted.Next
			env.TrustDomains = func() []string { return *domains.Load() }
		})
		m.write(objects)
		if got := fmt.Sprint(MigrationBreaks(c, "other")); !strings.Contains(got, "spiffe://other/x would match") {
			t.Errorf("the plan has %s", got)
		}
		domains.Store(&[]string{"old", "new"})
		adopted.Notify()
		synctest.Wait()
		if c.kuma.compiled.Load().Destinations[0].External.Backends[0].DecideAtEgress("spiffe://new/job").Deny {
			t.Error("the new name is denied")
		}
	})
}
