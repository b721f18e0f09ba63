package podauth

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/rotate/evidence"
)

const (
	shutdownTaint     = "node.cloudprovider.kubernetes.io/shutdown"
	outOfServiceTaint = "node.kubernetes.io/out-of-service"
)

// withNode creates the Node of testPod, in a cluster with a node agent.
func withNode(s *apiServer, cfg *Config) {
	s.nodes.put("node-1", corev1.ConditionTrue)
	cfg.NodeAgents = []string{"foo/agent"}
}

// givenUp checks the state of testPod's node.
func (w watching) givenUp(when string, want bool) {
	w.Helper()
	synctest.Wait()
	if got := w.c.Index.NodeGivenUp("node-1"); got != want {
		w.Errorf("%s: given up is %t", when, got)
	}
}

// restart returns a new process, without node agents.
func (w watching) restart() watching {
	w.c = newCluster(w, Config{Client: w.s.client(w)})
	if w.c.Index.NodeGivenUp("node-1") {
		w.Error("a node is given up before the first list")
	}
	run(w, w.c)
	return w
}

func TestANodeIsGivenUpIfItIsTaintedAndNotReady(t *testing.T) {
	for name, c := range map[string]struct {
		ready  corev1.ConditionStatus
		taints []string
		want   bool
	}{
		"healthy":                  {corev1.ConditionTrue, nil, false},
		"cordoned":                 {corev1.ConditionTrue, []string{corev1.TaintNodeUnschedulable}, false},
		"silent":                   {corev1.ConditionUnknown, []string{corev1.TaintNodeUnreachable}, false},
		"not ready":                {corev1.ConditionFalse, []string{corev1.TaintNodeNotReady}, false},
		"new":                      {"", nil, false},
		"ready and shut down":      {corev1.ConditionTrue, []string{shutdownTaint}, false},
		"ready and out of service": {corev1.ConditionTrue, []string{outOfServiceTaint}, false},
		"shut down":                {corev1.ConditionUnknown, []string{"other", shutdownTaint}, true},
		"shut down gracefully":     {corev1.ConditionFalse, []string{shutdownTaint}, true},
		"out of service":           {corev1.ConditionUnknown, []string{outOfServiceTaint}, true},
	} {
		t.Run(name, func(t *testing.T) {
			watched(t, func(w watching) {
				w.s.nodes.put("node-1", c.ready, c.taints...)
				w.givenUp("with a pod", c.want)
				if nodes, synced := w.c.Index.NodesNeedingAgents(); !synced || (len(nodes) == 0) != c.want {
					w.Errorf("%v need agents; synced is %t", nodes, synced)
				}
				w.s.remove("foo", "web-0")
				w.givenUp("without pods", c.want)
				w.restart().givenUp("after a restart", c.want)
				w.s.nodes.put("node-1", corev1.ConditionTrue, c.taints...)
				w.givenUp("it is ready again", false)
			}, withNode)
		})
	}
}

func TestADeletedNodeIsGivenUpUntilItReturns(t *testing.T) {
	watched(t, func(w watching) {
		w.auth(0, "")
		w.s.nodes.remove("node-1")
		w.givenUp("deleted", true)
		if nodes, _ := w.c.Index.NodesNeedingAgents(); len(nodes) > 0 {
			w.Errorf("%v need agents", nodes)
		}
		w.s.nodes.put("node-1", "")
		w.givenUp("registered again", false)
		w.s.nodes.remove("node-1")
		w.givenUp("deleted again", true)
		w.auth(0, "")
		restarted := w.restart()
		restarted.givenUp("after a restart, while a pod is left", false)

		w.s.remove("foo", "web-0")
		w.givenUp("its pods are collected", true)
		restarted.givenUp("its pods are collected after a restart", true)
		w.restart().givenUp("its pods were collected before a restart", true)
		if w.c.Index.NodeGivenUp("") {
			w.Error("the empty name is given up")
		}
		w.s.put(podAs("web-1", "uid-1", "node-1", "web"))
		w.givenUp("the name is reused, and the pod arrives before the Node", false)
	}, withNode)
}

func TestANodeInUseIsNotGivenUpBeforeItsNodeIsSeen(t *testing.T) {
	for name, call := range map[string]func(watching){
		"token": func(w watching) { w.auth(0, "") },
		"SVID": func(w watching) {
			if err := w.c.Alive(w.Context(), "foo", "web", "", csr.PodHash("Kubernetes", "uid-0")); err != nil {
				w.Error(err)
			}
		},
	} {
		t.Run(name+" on a node that never has one", func(t *testing.T) {
			watched(t, func(w watching) {
				w.givenUp("with a pod", false)
				call(w)
				w.s.remove("foo", "web-0")
				time.Sleep(time.Hour)
				w.givenUp("its pod was deleted by force", false)
			})
		})
		t.Run(name+" while both watches lag", func(t *testing.T) {
			watched(t, func(w watching) {
				w.s.with(func() { w.s.lag = true })
				w.s.put(testPod())
				call(w)
				w.givenUp("it has called", false)
				w.s.nodes.put("node-1", corev1.ConditionTrue)
				w.givenUp("its Node has arrived", false)
				w.s.nodes.remove("node-1")
				w.givenUp("its Node is deleted", true)
			}, func(s *apiServer, _ *Config) { s.remove("foo", "web-0") })
		})
	}
}

func TestNoNodeIsGivenUpWhileTheirWatchFails(t *testing.T) {
	watched(t, func(w watching) {
		w.s.nodes.put("node-1", corev1.ConditionUnknown, shutdownTaint)
		w.givenUp("shut down", true)
		w.s.nodes.fail(http.StatusInternalServerError)
		settle()
		w.givenUp("the watch fails", false)
		w.s.nodes.remove("node-1")
		w.s.nodes.fail(0)
		settle()
		w.givenUp("the next list lacks it", true)

		w.s.nodes.fail(http.StatusInternalServerError)
		settle()
		w.givenUp("the watch fails again", false)
		w.s.nodes.put("node-1", corev1.ConditionTrue)
		w.s.nodes.fail(0)
		settle()
		w.givenUp("the next list has it", false)
	}, withNode)
}

func TestAnUnseenNodeIsNotGivenUpWhileThePodWatchFails(t *testing.T) {
	watched(t, func(w watching) {
		w.s.remove("foo", "web-0")
		w.givenUp("without pods", true)
		w.s.cut()
		settle()
		w.givenUp("the watch is broken", false)
		w.restart().givenUp("pods were never listed", false)
	})
}

func TestNodesMayBeForbidden(t *testing.T) {
	var log strings.Builder
	watched(t, func(w watching) {
		w.s.remove("foo", "web-0")
		time.Sleep(time.Hour)
		w.givenUp("without permission", false)
		for watched, n := range kube.FailingWatches() {
			if n > 0 {
				w.Errorf("%v raises an alert", watched)
			}
		}
		if err := w.c.Ready(); err != nil || len(w.c.Failures()) > 0 {
			w.Errorf("ready: %v; failures: %v", err, w.c.Failures())
		}
	}, func(s *apiServer, cfg *Config) {
		s.nodes.fail(http.StatusForbidden)
		cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	})
	lines := slices.Collect(strings.Lines(log.String()))
	lines = slices.DeleteFunc(lines, func(line string) bool { return !strings.Contains(line, "nodes") })
	if len(lines) != 1 || !strings.Contains(lines[0], "level=INFO") {
		t.Errorf("the log is:\n%s", &log)
	}
}

func TestCallersWithoutANodeTakeBoundedMemory(t *testing.T) {
	w := newPodIndex("Kubernetes", &Client{}, nil)
	for i := range 2 * maxAwaited {
		w.recordCaller(fmt.Sprint("node-", i))
	}
	if len(w.awaited) != maxAwaited {
		t.Errorf("%d names are kept", len(w.awaited))
	}
}

func TestAPodIsGoneWithItsNodeOnceBothAre(t *testing.T) {
	watched(t, func(w watching) {
		key := w.c.Index.NodeKey("node-1")
		pod := evidence.PodKey(w.c.Index.shared.Get("foo", "web-0").Hash[:])
		expect := func(w watching, when string, want bool) {
			w.Helper()
			synctest.Wait()
			for _, at := range []evidence.Placement{{PodKey: pod}, {PodName: "foo/web-0"}} {
				at.Node = "node-1"
				at.NodeKey = key
				if got := w.c.Index.GoneWithNode(at); got != want || key == 0 {
					w.Errorf("%s: %+v is gone: %t", when, at, got)
				}
			}
		}
		w.s.nodes.put("node-1", corev1.ConditionUnknown, shutdownTaint)
		expect(w, "the Node is shut down", false)
		w.s.nodes.remove("node-1")
		w.s.nodes.put("node-1", corev1.ConditionTrue)
		expect(w, "the machine has registered again, and still runs the pod", false)
		w.s.remove("foo", "web-0")
		expect(w, "another Node has the name", true)
		expect(w.restart(), "after a restart", true)
		key = w.c.Index.NodeKey("node-1")
		expect(w, "only the pod is deleted, perhaps by force", false)
	}, withNode)
}
