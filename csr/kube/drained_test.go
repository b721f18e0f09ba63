//go:build !noclientset

package kube

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	authn "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/chancery-project/chancery/internal/kube"
	"github.com/chancery-project/chancery/internal/lib/pki/pkitest"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

func testDrainedNodes(t *testing.T, api *apiserver.Server) {
	ctx := t.Context()
	nodes := api.Client.CoreV1().Nodes()
	pods := api.Client.CoreV1().Pods("default")
	start := func(kubeconfig string) *Cluster {
		c := pkitest.Must(New(Config{
			Name: "k", Issuer: api.Issuer, Audiences: []string{"chancery"}, NodeAgents: []string{"default/agent"},
			Client: pkitest.Must(NewClient(kubeconfig)),
		}))
		c.OnTerminated(func([]byte, bool) {})
		go c.Run(ctx)
		process.Eventually(t, process.Patience, "the watches answer", func() error {
			err := c.pods.nodeWatch.Err()
			if apierrors.IsForbidden(err) {
				err = nil
			}
			return errors.Join(err, c.Ready(), c.watches[1].Err())
		})
		return c
	}
	remove := func(pod string) { pkitest.Must(0, pods.Delete(ctx, pod, *metav1.NewDeleteOptions(0))) }
	end := func(pod string, state corev1.ContainerState) {
		p := pkitest.Must(pods.Get(ctx, pod, metav1.GetOptions{}))
		p.Status.Phase = corev1.PodFailed
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "app", State: state}}
		pkitest.Must(pods.UpdateStatus(ctx, p, metav1.UpdateOptions{}))
		remove(pod)
	}
	addNode := func(name string) {
		pkitest.Must(nodes.Create(ctx, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{}))
	}
	// Each has an agent, and a workload of its own name. The last one changes last, so it shows that all have arrived.
	all := []string{"silent", "busy", "collected", "forced", "forced-earlier", "never-started", "drained"}
	for _, name := range all {
		addNode(name)
		agent := apiserver.NewPod("agent-"+name, "agent", name)
		agent.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "DaemonSet", Name: "a", UID: "1"}}
		pkitest.Must(api.CreatePod(ctx, agent))
		pkitest.Must(api.CreatePod(ctx, apiserver.NewPod(name, "app", name)))
	}
	expect := func(when string, c *Cluster, want ...string) {
		t.Helper()
		process.Eventually(t, process.Patience, when, func() error {
			got := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return !c.NodeDrained(name) })
			needing, _ := c.NodesNeedingAgents()
			needs := func(name string) bool {
				return slices.ContainsFunc(needing, func(n NodeWithPods) bool { return n.Name == name })
			}
			if !slices.Equal(got, want) || slices.ContainsFunc(want, needs) || !needs("silent") || !needs("busy") {
				return fmt.Errorf("%v are drained, and %v need agents", got, needing)
			}
			return nil
		})
	}
	c := start(api.AdminKubeconfig)
	exited := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}
	end("silent", exited)
	end("collected", corev1.ContainerState{Running: &corev1.ContainerStateRunning{}})
	remove("forced")
	remove("forced-earlier")
	node := pkitest.Must(nodes.Get(ctx, "forced-earlier", metav1.GetOptions{}))
	node.Status.Conditions = []corev1.NodeCondition{
		{Type: corev1.NodeReady, LastHeartbeatTime: metav1.NewTime(time.Now().Add(5 * time.Minute))},
	}
	pkitest.Must(nodes.UpdateStatus(ctx, node, metav1.UpdateOptions{}))
	end("never-started", corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{}})
	for _, name := range all[2 : len(all)-1] {
		remove("agent-" + name)
	}
	end("drained", exited)
	for _, name := range all[1:] {
		pkitest.Must(0, nodes.Delete(ctx, name, metav1.DeleteOptions{}))
	}
	expect("after the deletions", c, "forced-earlier", "never-started", "drained")
	restarted := start(api.AdminKubeconfig)
	expect("a new server knows the node whose pods are left", restarted, "drained")

	expect("without permission", start(podReader(t, api)))
	process.Eventually(t, process.Patience, "that raises no alert", func() error {
		for w, n := range kube.FailingWatches() {
			if w.Resource == "nodes" && n > 0 {
				return fmt.Errorf("%d watches fail", n)
			}
		}
		return nil
	})
	addNode("drained")
	expect("the node is back", c, "forced-earlier", "never-started")
	expect("the node is back", restarted)
}

// podReader returns a kubeconfig that may read pods, but not nodes.
func podReader(t *testing.T, api *apiserver.Server) string {
	name := metav1.ObjectMeta{Name: "pod-reader"}
	pkitest.Must(api.Client.RbacV1().ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{
		ObjectMeta: name,
		Rules: []rbacv1.PolicyRule{
			{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"get", "list", "watch"}},
		},
	}, metav1.CreateOptions{}))
	pkitest.Must(api.Client.RbacV1().ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: name, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: name.Name},
		Subjects: []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: "default", Name: "app"}},
	}, metav1.CreateOptions{}))
	path := filepath.Join(t.TempDir(), "kubeconfig")
	token := pkitest.Must(api.RequestToken(t.Context(), "default", "app", authn.TokenRequestSpec{}))
	return pkitest.Must(path, api.WriteKubeconfig(path, &clientcmdapi.AuthInfo{Token: token}))
}

func TestNodeHistoriesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := new(podWatch)
		kept := &nodeHistory{name: "kept", ended: map[podHash]podEnd{}}
		w.updateNodes(time.Time{}, true, kept, &nodeHistory{name: "deleted"})
		w.updateNodes(time.Time{}, true, kept)
		lost := time.Now()
		w.noteEnd("kept", podHash{1}, false)
		time.Sleep(time.Second)
		w.noteEnd("kept", podHash{2}, true)
		w.noteEnd("kept", podHash{2}, false)
		w.noteEnd("unknown", podHash{3}, false)
		ctx, cancel := context.WithTimeout(t.Context(), 2*deletedNodeMemory)
		defer cancel()
		w.pruneHistories(ctx)
		if len(w.histories) != 1 || len(kept.ended) > 0 || !kept.lost.Equal(lost) {
			t.Errorf("got %v, with %+v", w.histories, kept)
		}
	})
}
