package podauth

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/kube/podwatch"
)

func TestFollowersOfThePodWatchCannotStopIssuance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newAPIServer(t)
		c := newCluster(t, Config{Client: s.client(t)})
		follow := func(do func()) *podwatch.Follower {
			f := c.PodWatch().Subscribe("the mesh", podwatch.Needs{Mesh: true}, podwatch.Handler{
				Put: func(*podwatch.Pod) { do() }, Drop: func(*podwatch.Pod) { do() },
				Replace: func([]*podwatch.Pod) { do() },
			})
			go f.Run(t.Context())
			return f
		}
		stalled := follow(func() { <-t.Context().Done() })
		faulty := follow(func() { panic("a bug") })
		sound := follow(func() {})
		run(t, c)
		synctest.Wait()
		if n := s.count("watch"); n != 1 {
			t.Errorf("%d watches for four users", n)
		}
		for i := range 11_000 { // more than a follower's queue holds
			c.PodWatch().Put(c.PodWatch().Record(podAs("p", strconv.Itoa(i), "node-2", "web")))
		}
		time.Sleep(2 * maxBroken)

		w := watching{t, s, c}
		s.put(testPod())
		synctest.Wait()
		w.auth(codes.OK, "")
		s.remove(testPod().Namespace, testPod().Name)
		synctest.Wait()
		w.auth(codes.Unauthenticated, csr.ReasonPodGone)
		if err := c.Ready(); err != nil || s.count("get") != 0 {
			t.Errorf("readiness is %v, and %d pods were looked up", err, s.count("get"))
		}
		for f, fails := range map[*podwatch.Follower]bool{stalled: true, faulty: true, sound: false} {
			if _, err := f.Failing(); (err != nil) != fails {
				t.Errorf("a follower reports %v", err)
			}
		}
	})
}
