package pods

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/percluster"
)

func annotated(account, defaultPolicy string) *policy.Workload {
	return &policy.Workload{Namespace: "a", Name: "web-0", ServiceAccount: account, Pod: &policy.Pod{
		Annotations: map[string]string{"config.linkerd.io/default-inbound-policy": defaultPolicy},
	}}
}

func TestAgentsGetTheirPodsDefaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := NewIndex("c")
		a := attach.NewResolving(parse.Parser{}.Resolver(), policy.Mesh{})
		follow := func(account string) *Subscription {
			s := x.Subscribe(percluster.Of(a), policy.Workload{Namespace: "a", Name: "web-0", ServiceAccount: account})
			t.Cleanup(s.Close)
			return s
		}
		expect := func(s *Subscription, want string) {
			t.Helper()
			synctest.Wait()
			got := "nothing"
			if set, _, _ := s.Set(); set != nil {
				if got = set.Port(80).Ref.Name; set.Workload.Pod != nil {
					t.Error("the set has the pod's details, which agents reject")
				}
			}
			if got != want {
				t.Fatalf("the default is %s; want %s", got, want)
			}
		}
		web := follow("web")
		time.Sleep(time.Hour)
		expect(web, "nothing")
		x.Replace("c", nil)
		expect(web, "nothing") // the watch may lag behind a new pod
		x.Put("c", annotated("web", "deny"))
		expect(web, "deny")
		x.Replace("c", []*policy.Workload{annotated("web", "audit")})
		expect(web, "audit")

		other := follow("other") // only the name is the pod's
		time.Sleep(2 * newPodWait)
		expect(other, "all-unauthenticated")

		x.Drop("c", Key{"a", "web-0"})
		expect(web, "audit")
	})
}

func TestPodsWithOneNameInTwoClustersKeepTheirOwnDefaults(t *testing.T) {
	x := NewIndex("east", "west")
	a := attach.NewResolving(parse.Parser{}.Resolver(), policy.Mesh{})
	defaults := map[string]string{"east": "all-unauthenticated", "west": "deny"}
	for cluster, name := range defaults {
		x.Replace(cluster, []*policy.Workload{annotated("web", name)})
	}
	for cluster, want := range defaults {
		s := x.Subscribe(percluster.Of(a), policy.Workload{Cluster: cluster, Namespace: "a", Name: "web-0", ServiceAccount: "web"})
		defer s.Close()
		if set, _, _ := s.Set(); set.Port(80).Ref.Name != want || set.Workload.Cluster != "" {
			t.Errorf("in %s, the default is %s, for %+v", cluster, set.Port(80).Ref.Name, set.Workload)
		}
	}
}
