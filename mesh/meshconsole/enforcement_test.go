package meshconsole

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/diagnose/console/consoletest"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
)

func TestUnenforcedPoliciesAreShownForTheirWorkload(t *testing.T) {
	const name = "AuthorizationPolicy shop/selected"
	open := enforcement.Authorization.Judge(dataplane.None, 0, false)
	closes := enforcement.HTTPAllow.Judge(dataplane.Ztunnel, enforcement.ServesZtunnel, true)
	a := &fakeReplica{Name: "a", notices: map[string][]enforcement.Notice{}}
	b := &fakeReplica{Name: "b", notices: map[string][]enforcement.Notice{}}
	for _, x := range []struct {
		workload, version string
		pods              int
		atA, atB          enforcement.Verdict
	}{
		{"web", "v1", 5, open, open},
		{"web", "v2", 1, enforcement.Verdict{}, enforcement.Verdict{}},
		{"ambient", "v3", 1, closes, closes},
		{"own", "v4", 1, enforcement.Verdict{}, open}, // the agent of its Envoy is connected to a
	} {
		for range x.pods {
			pod := deploymentPod(x.workload, x.version, len(a.pods))
			for r, v := range map[*fakeReplica]enforcement.Verdict{a: x.atA, b: x.atB} {
				r.pods = append(r.pods, pod)
				if v.Outcome != "" {
					r.notices[pod.Name] = []enforcement.Notice{{Policy: name, Verdict: v}}
				}
			}
		}
	}
	get := browse(t, a.serve(t), b.serve(t))
	for version, want := range map[string][2]string{
		"v1": {"not enforced", "not enforced for 5 pods without a proxy (shop/web-7db9f-p0, "},
		"v2": {}, "v4": {},
		"v3": {"closes traffic", "closes traffic for 1 pod with ztunnel (shop/ambient-7db9f-p6)"},
	} {
		list := get("access?q=version=" + version)
		if got := strings.Join(consoletest.Matches(`class="badge \w+">(not enforced|closes traffic)<`, list), ","); got != want[0] {
			t.Errorf("%s has the badges %q; want %q", version, got, want[0])
		}
		page := get(consoletest.Matches(`href="./(workload\?.*?)"`, list)[0], want[1])
		if n := strings.Count(page, name); n != min(len(want[1]), 1) {
			t.Errorf("the page of %s has %d notices:\n%s", version, n, page)
		}
	}
}
