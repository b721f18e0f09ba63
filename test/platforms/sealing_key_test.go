package platforms

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"
)

// readsSecrets reports whether a pod mounts a Secret or a claim, or has a service account that may read a Secret
// other than the sealed state, which is useless without the sealing key.
func readsSecrets(t *testing.T, manifests string, pod *corev1.Pod) bool {
	spec := string(marshal(t, pod.Spec))
	if strings.Contains(spec, "secretName:") || strings.Contains(spec, "claimName:") {
		return true
	}
	reading := map[string]bool{}
	bound := []string(nil)
	for text := range strings.SplitSeq(manifests, "\n---\n") {
		var o struct {
			metav1.PartialObjectMetadata `json:",inline"`
			Rules                        []rbacv1.PolicyRule
			RoleRef                      rbacv1.RoleRef
			Subjects                     []rbacv1.Subject
		}
		check(t, yaml.Unmarshal([]byte(text), &o))
		for _, r := range o.Rules {
			secrets := slices.Contains(r.Resources, "secrets") || slices.Contains(r.Resources, "*")
			onlySealed := slices.Equal(r.ResourceNames, []string{"chancery-state", "chancery-state-notes"}) &&
				slices.Equal(r.Verbs, []string{"get"})
			if secrets && !onlySealed {
				reading[o.Kind+"/"+o.Name] = true
			}
		}
		for _, s := range o.Subjects {
			if s.Name == pod.Spec.ServiceAccountName && s.Namespace == pod.Namespace {
				bound = append(bound, o.RoleRef.Kind+"/"+o.RoleRef.Name)
			}
		}
	}
	return slices.ContainsFunc(bound, func(role string) bool { return reading[role] })
}

func marshal(t *testing.T, v any) []byte {
	data, err := yaml.Marshal(v)
	check(t, err)
	return data
}

// besideServer says where a pod's required affinity places it: "always" beside a server, beside one "if there is one",
// or "anywhere".
func besideServer(t *testing.T, pod, server *corev1.Pod) string {
	if pod.Spec.Affinity == nil || pod.Spec.Affinity.PodAffinity == nil {
		return "anywhere"
	}
	for _, term := range pod.Spec.Affinity.PodAffinity.RequiredDuringSchedulingIgnoredDuringExecution {
		selector, err := metav1.LabelSelectorAsSelector(term.LabelSelector)
		check(t, err)
		switch {
		case term.TopologyKey != corev1.LabelHostname || pod.Namespace != server.Namespace ||
			!selector.Matches(labels.Set(server.Labels)) || selector.Matches(labels.Set{}):
		case selector.Matches(labels.Set(pod.Labels)): // the scheduler's exception for the first pod of a group
			return "if there is one"
		default:
			return "always"
		}
	}
	return "anywhere"
}

// placements returns besideServer for each pod, other than a server's, that can read a Secret.
func placements(t *testing.T, manifests string) map[string]string {
	pods := split(t, manifests).pods(t)
	got := map[string]string{}
	for key, pod := range pods {
		if key != servers && readsSecrets(t, manifests, pod) {
			got[pod.Labels["app.kubernetes.io/name"]] = besideServer(t, pod, pods[servers])
		}
	}
	return got
}

func TestSealingKeyReachesOnlyServersNodes(t *testing.T) {
	const scheduling = `--set-json=server={"nodeSelector": {"pool": "a"}, "tolerations": [{"operator": "Exists"}],
		"podLabels": {"app.kubernetes.io/name": "chancery"}, "colocateJobs": null, "cacertsSecret": "cacerts",
		"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": []}, "podAntiAffinity": {},
		"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 7}]}}}`
	want := map[string]string{"chancery-backup": "always", "chancery-prepare": "if there is one"}
	for _, args := range [][]string{
		nil,
		{"--is-upgrade", webhooks, "--set=restoreFrom=backup,jwt.enabled=true,linkerd.enabled=true"},
		{scheduling},
		{"-f", chart + "/values-autopilot.yaml"},
		{"--set=server.colocateJobs=false"},
	} {
		if slices.Contains(args, "--set=server.colocateJobs=false") {
			want = map[string]string{"chancery-backup": "anywhere", "chancery-prepare": "anywhere"}
		}
		manifests, err := tryRender(t, args...)
		check(t, err)
		if got := placements(t, manifests); !maps.Equal(got, want) {
			t.Errorf("%q: got %v, want %v", args, got, want)
		}
	}

	var plain []string
	for _, pattern := range []string{"*.yaml", "*/*.yaml"} {
		paths, err := filepath.Glob("../../deploy/kubernetes/" + pattern)
		check(t, err)
		for _, path := range paths {
			data, err := os.ReadFile(path)
			check(t, err)
			plain = append(plain, string(data))
		}
	}
	got := placements(t, strings.Join(plain, "\n---\n"))
	if !maps.Equal(got, map[string]string{"chancery-init": "if there is one"}) {
		t.Errorf("the plain manifests: %v", got)
	}
}

// testPrepareFollowsServers plays the scheduler and the nodes, and checks where Helm sends the hook in each state.
func testPrepareFollowsServers(t *testing.T, k *releaseCluster) {
	core := k.Client.CoreV1()
	ctx := t.Context()
	hook := func() (prepare, server *corev1.Pod) {
		pods := k.upgrade(t, chart, "--dry-run=server", "--set=server.nodeSelector.pool=new").pods(t)
		return pods["Job/chancery-prepare"], pods[servers]
	}
	_, server := hook()
	run := func(name, account, node string, ready corev1.ConditionStatus) {
		pod := server.DeepCopy()
		pod.Name = name
		pod.Spec.ServiceAccountName = account
		pod.Spec.NodeName = node
		pod.Spec.PriorityClassName = ""
		_, err := core.Pods(pod.Namespace).Create(ctx, pod, metav1.CreateOptions{})
		check(t, err)
		t.Cleanup(func() { core.Pods(pod.Namespace).Delete(context.Background(), name, *metav1.NewDeleteOptions(0)) })
		if node != "" {
			_, err = core.Nodes().Create(ctx, &corev1.Node{
				ObjectMeta: metav1.ObjectMeta{Name: node},
				Spec:       corev1.NodeSpec{Taints: []corev1.Taint{{Key: "retired", Effect: corev1.TaintEffectNoSchedule}}},
				Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}},
			}, metav1.CreateOptions{})
			check(t, err)
		}
	}
	run("chancery-0", "chancery", "", "")
	if prepare, _ := hook(); besideServer(t, prepare, server) != "if there is one" {
		t.Errorf("with a Pending server: %v", prepare.Spec.Affinity)
	}
	run("chancery-1", "chancery", "lost", corev1.ConditionUnknown)
	if prepare, _ := hook(); prepare.Spec.Affinity != nil || prepare.Spec.NodeSelector["pool"] != "new" {
		t.Errorf("with a server on a lost node: %v, %v", prepare.Spec.Affinity, prepare.Spec.NodeSelector)
	}
	run("chancery-2", "chancery", "old-pool", corev1.ConditionTrue)
	run("same-labels", "default", "other", corev1.ConditionTrue)
	prepare, _ := hook()
	terms := prepare.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms
	tolerates := slices.ContainsFunc(prepare.Spec.Tolerations, func(x corev1.Toleration) bool { return x.Key == "retired" })
	if len(terms) != 1 || !slices.Equal(terms[0].MatchFields[0].Values, []string{"old-pool"}) || !tolerates ||
		len(prepare.Spec.NodeSelector) > 0 {
		t.Errorf("with a server on a node that the new values exclude:\n%s", marshal(t, prepare.Spec))
	}
	k.await(t, "none", prepare, "")
}
