package meshsync

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/policy"
)

func TestOnlyAnAgentWithoutANumberGetsADenialForAFeature(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestRegistry(t)
		require := func(required bool) {
			ref := policy.Ref{Kind: "RequestAuthentication", Namespace: "foo", Name: "jwt"}
			target := policy.Target{Namespace: "foo", Labels: map[string]string{"app": "web"}}
			w.attacher.Put("files", policy.Object{Ref: ref, Source: "files", Target: target, Request: &policy.RequestAuthentication{
				Ref: ref, Target: target, Rules: []policy.JWTRule{{Issuer: "a", Required: required}},
			}})
			synctest.Wait()
		}
		require(true)
		w.attacher.Ready("files")
		open := func(protocol uint32) *agent {
			a := w.open("a")
			t.Cleanup(a.Close)
			a.applyRequest(&chanceryv1.SyncRequest{Protocol: protocol, Workloads: []*chanceryv1.PolicyWorkload{
				workload("web", "web", "web-1"), workload("db", "db", "db-1"),
			}})
			synctest.Wait()
			return a
		}
		sets := func(a *agent) map[string]string {
			all := map[string]string{}
			for _, s := range a.update().GetPolicies() {
				all[s.GetKey()] = string(s.GetSet())
			}
			return all
		}
		released := open(0)
		old := sets(released)
		now := sets(open(syncwire.Protocol))
		denial, err := policy.DecodeSet([]byte(old["web"]))
		if err != nil || policy.WhyUnsupported(denial) == "" || len(denial.Features()) > 0 {
			t.Errorf("without a number: %s, %v", old["web"], err)
		}
		eq(t, "with a number, the set has the rule", strings.Contains(now["web"], `"required":true`), true)
		eq(t, "another workload's set", old["db"], now["db"])
		problems := w.registry.Problems()
		if len(problems) != 1 || problems[0].Workload.Name != "web-1" || len(problems[0].Rejections) != 1 ||
			!strings.Contains(problems[0].Rejections[0].GetWhy(), "required-jwt; upgrade the agent") {
			t.Errorf("the problems are %+v", problems)
		}
		require(false)
		eq(t, "the optional rule is sent", strings.Contains(sets(released)["web"], `"issuer":"a"`), true)
		eq(t, "problems without the feature", len(w.registry.Problems()), 0)
	})
}
