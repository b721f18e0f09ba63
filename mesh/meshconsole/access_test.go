package meshconsole

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/diagnose/console/consoletest"
	"github.com/chancery-project/chancery/policy"
)

const workloadRow = `href="./workload\?.*?">(.*?)</a>`

func deploymentPod(name, version string, n int) policy.Workload {
	return policy.Workload{Namespace: "shop", ServiceAccount: "sa-" + name, Name: fmt.Sprintf("%s-7db9f-p%d", name, n),
		Labels: map[string]string{"app": "app-" + name, "version": version, "pod-template-hash": "7db9f"}}
}

func policySelecting(label, value string) [][]byte {
	return [][]byte{fmt.Appendf(nil, `{"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy",
		"metadata": {"namespace": "shop", "name": "selected"}, "spec": {"selector": {"matchLabels": {%q: %q}}}}`, label, value)}
}

func TestWorkloadsArePagedAcrossReplicas(t *testing.T) {
	replicas := []*fakeReplica{{Name: "a"}, {Name: "b"}, {Name: "c"}}
	var all, second, accounts []string
	for i := range 230 {
		name := fmt.Sprintf("web-%03d", i)
		for n := range 1 + i%5 {
			r := replicas[(i*i/700+n/2)%3]
			r.pods = append(r.pods, deploymentPod(name, fmt.Sprint("v", 1+i%2), n))
		}
		all = append(all, "shop/"+name)
		accounts = append(accounts, "sa-"+name)
		if i%2 == 1 {
			second = append(second, "shop/"+name)
		}
	}
	slices.Reverse(replicas[0].pods)
	get := browse(t, replicas[0].serve(t), replicas[1].serve(t), replicas[2].serve(t))
	consoletest.Walk(t, get, "access", workloadRow, all)
	consoletest.Walk(t, get, "access?q=shop/+SA-WEB-1", workloadRow, all[100:200])
	consoletest.Walk(t, get, "access?q=version=v2", workloadRow, second)
	consoletest.Walk(t, get, "access?after=z", workloadRow, all)
	consoletest.Walk(t, get, "access?before=a", workloadRow, all)
	get("access?q=db", "No workload matches") // only in the hash, which the page does not show
	get("access?q="+strings.Repeat("a", 1025), "the limit is 1024")

	var callers []string
	for page := 1; page <= 5; page++ {
		body := get(fmt.Sprint("workload?name=shop/web-229&page=", page))
		callers = append(callers, consoletest.Matches(`from=[^"<>]*(sa-web-\d+)`, body)...)
	}
	if !slices.Equal(slices.Compact(callers), accounts) {
		t.Errorf("the callers are %q; want %q", callers, accounts)
	}
	for _, name := range []string{"web-104", "web-104-7db9f-p4", "sa-web-104", "app-web-104"} {
		get("workload?name=shop/"+name, `value="shop/web-104"`)
	}
	for _, name := range []string{"shop/", "shop/wbe-104", "other/web-104"} {
		get("workload?name="+name, "unknown workload "+name+"<")
	}
	get("workload?name=web-104", "should be NAMESPACE/NAME")
}

func TestWorkloadsWithOneNameAreCountedSingly(t *testing.T) {
	a := &fakeReplica{Name: "a"}
	b := &fakeReplica{Name: "b", objects: policySelecting("version", "v07")}
	for i := range 60 {
		pod := deploymentPod("web", fmt.Sprintf("v%02d", i), i)
		other := pod
		other.ServiceAccount = "other"
		a.pods, b.pods = append(a.pods, pod), append(b.pods, pod, other)
	}
	get := browse(t, a.serve(t), b.serve(t))
	consoletest.Walk(t, get, "access", workloadRow, slices.Repeat([]string{"shop/web"}, 120))
	for version, want := range map[string]string{"v07": "shop/selected", "v08": "there is no ALLOW policy"} {
		links := consoletest.Matches(`href="./(workload\?.*?)"`, get("access?q="+version, "1–2 of 2"))
		if len(links) != 2 || links[0] == links[1] {
			t.Fatalf("the links to %s are %q; want two", version, links)
		}
		get(links[0], want)
	}
	get("workload?name=shop/web", "several workloads or versions")
}

func TestPodsThatAPolicyDistinguishesArePaged(t *testing.T) {
	const label = "statefulset.kubernetes.io/pod-name"
	var pods []policy.Workload
	var names []string
	for i := range 120 {
		name := fmt.Sprint("db-", i)
		pods = append(pods, policy.Workload{Namespace: "shop", Name: name, Labels: map[string]string{label: name}})
		names = append(names, "shop/"+name)
	}
	slices.Sort(names)
	consoletest.Walk(t, browse(t, (&fakeReplica{Name: "a", pods: pods}).serve(t)), "access", workloadRow, []string{"shop/db"})

	get := browse(t, (&fakeReplica{Name: "a", pods: pods, objects: policySelecting(label, "db-0")}).serve(t))
	consoletest.Walk(t, get, "access", workloadRow, names)
	get("access?q=pod-name=db-0", "1–1 of 1", "1 authorization")
	get("workload?name=shop/db-0", "shop/selected")
}

func TestPodsWithOtherPortsContinueTheirWorkloadsRow(t *testing.T) {
	pods := []policy.Workload{deploymentPod("web", "v1", 0), deploymentPod("web", "v1", 1)}
	for i := range pods {
		pods[i].Pod = &policy.Pod{PortNames: map[string][]uint16{"http": {uint16(80 + i)}}}
	}
	body := browse(t, (&fakeReplica{Name: "a", pods: pods}).serve(t))("access", "1–1 of 1")
	if rows := rowsOf(body); len(rows) != 2 || strings.Count(body, "also has pods with other ports") != 1 {
		t.Errorf("the rows are %q", rows)
	}
}

func TestAWorkloadThatIsGoneIsNotReplacedByItsNamesake(t *testing.T) {
	first := policy.Workload{Namespace: "foo", Name: "vm", ServiceAccount: "first",
		Labels: map[string]string{"app": "one"}}
	second := policy.Workload{Namespace: "foo", Name: "vm", ServiceAccount: "second"}
	get := browse(t, (&fakeReplica{Name: "a", pods: []policy.Workload{first, second}}).serve(t))
	explain := consoletest.Matches(`href="./(workload\?.*?)"`, get("access?q=first"))[0] + "&from=foo/web"
	get(explain, `Service account <span class="mono">first<`, "app=one", `id="verdict"`)

	get = browse(t, (&fakeReplica{Name: "a", pods: []policy.Workload{second}}).serve(t))
	if body := get(explain, "unknown workload foo/vm"); strings.Contains(body, `id="verdict"`) {
		t.Errorf("the page answers for another workload:\n%s", body)
	}
}
