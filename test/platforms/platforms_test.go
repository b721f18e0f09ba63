package platforms

import (
	"encoding/json"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"testing"

	registrationv1 "k8s.io/api/admissionregistration/v1"
	appsv1 "k8s.io/api/apps/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/chancery-project/chancery/test/process"
)

const (
	servers  = "StatefulSet/chancery"
	agents   = "DaemonSet/chancery-agent"
	webhooks = "--set=mesh.enabled=true,policy.webhook=true"
	redirect = "--set=linkerd.enabled=true,linkerd.redirect=identity"
)

// TestPlatforms runs its steps in order. Where it can, a step first shows that the imitation stops the default values.
func TestPlatforms(t *testing.T) {
	k := newReleaseCluster(t)
	released := k.upgrade(t, releasedChart(t), webhooks)
	var current objects
	if !t.Run("AKS", func(t *testing.T) { current = testAKS(t, k) }) {
		return
	}
	t.Run("webhook ports", func(t *testing.T) { testWebhookPorts(t, released, current) })
	t.Run("ports of the API server and DNS", func(t *testing.T) {
		wantEgress(t, current, "UDP/53 TCP/53 UDP/8053 TCP/8053 TCP/443 TCP/6443 TCP/8443 TCP/16443")
	})
	t.Run("GKE", func(t *testing.T) { testGKE(t, k, current) })
	t.Run("Fargate", func(t *testing.T) { testFargate(t, current) })
	t.Run("the hook follows the servers", func(t *testing.T) { testPrepareFollowsServers(t, k) })
	t.Run("OpenShift", func(t *testing.T) { testOpenShift(t, k, current) })
	t.Run("Autopilot", func(t *testing.T) { testAutopilot(t, k, current) })
	t.Run("EKS", func(t *testing.T) { testEKS(t, k) })
	t.Run("Linkerd's roots", func(t *testing.T) { testLinkerdRoots(t, k) })
	t.Run("Linkerd's webhook", func(t *testing.T) { testLinkerdWebhook(t, k) })
	t.Run("Linkerd in HA mode", func(t *testing.T) { testLinkerdInjectorDown(t, k) })
}

// releasedChart returns the chart of the previous release.
func releasedChart(t *testing.T) string {
	return filepath.Join(process.Tool(t, "released-70f804cba"), "chart")
}

// enforceAKS edits every webhook configuration that has not opted out, as the admissions enforcer of AKS does, and
// returns their names.
func enforceAKS(t *testing.T, k *releaseCluster) (edited []string) {
	api := k.Client.AdmissionregistrationV1().RESTClient()
	for _, resource := range []string{"mutatingwebhookconfigurations", "validatingwebhookconfigurations"} {
		data, err := api.Get().Resource(resource).SetHeader("Accept", "application/json").DoRaw(t.Context())
		check(t, err)
		var all registrationv1.MutatingWebhookConfigurationList // it has all fields of the validating kind
		check(t, json.Unmarshal(data, &all))
		for _, c := range all.Items {
			if c.Annotations["admissions.enforcer/disabled"] == "true" {
				continue
			}
			for _, hook := range c.Webhooks {
				hook.NamespaceSelector.MatchExpressions = append(hook.NamespaceSelector.MatchExpressions,
					metav1.LabelSelectorRequirement{Key: "control-plane", Operator: metav1.LabelSelectorOpDoesNotExist})
			}
			data, err = json.Marshal(c)
			check(t, err)
			check(t, api.Put().Resource(resource).Name(c.Name).Param("fieldManager", "admissionsenforcer").
				SetHeader("Content-Type", "application/json").Body(data).Do(t.Context()).Error())
			edited = append(edited, c.Name)
		}
	}
	return edited
}

func testAKS(t *testing.T, k *releaseCluster) objects {
	k.upgrade(t, releasedChart(t), webhooks, redirect)
	// As a control, one webhook loses its exemption. The upgrade must then cope with the enforcer's edit.
	const exposed = "linkerd-via-chancery"
	_, err := k.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Patch(t.Context(), exposed,
		types.MergePatchType, []byte(`{"metadata": {"annotations": {"admissions.enforcer/disabled": null}}}`),
		metav1.PatchOptions{})
	check(t, err)
	if edited := enforceAKS(t, k); !slices.Equal(edited, []string{exposed}) {
		t.Errorf("of the previous release, the enforcer edited %q", edited)
	}
	for _, values := range [][]string{{webhooks, redirect}, {redirect, "--set=agent.enabled=false"}} {
		k.upgrade(t, chart, values...)
		if edited := enforceAKS(t, k); len(edited) > 0 {
			t.Errorf("with %q, the enforcer edited %q", values, edited)
		}
	}
	return k.upgrade(t, chart, webhooks)
}

// testWebhookPorts follows the current Services and NetworkPolicy to the pods of both sides of a rolling update.
func testWebhookPorts(t *testing.T, released, current objects) {
	for _, name := range []string{"Service/chancery-inject", "Service/chancery-policy"} {
		target := get[corev1.Service](t, current, name).Spec.Ports[0].TargetPort
		for _, pods := range []objects{released, current} {
			if port := resolve(t, pods, target); port != listeners(t, pods)[name] || !admits(t, current, pods, port) {
				t.Errorf("%s leads to port %d, where nothing listens or no rule admits it", name, port)
			}
		}
		if port := resolve(t, current, target); port != 443 && port != 10250 {
			t.Errorf("%s leads to port %d, which private control planes cannot reach", name, port)
		}
	}
	// Without this sysctl, only some container runtimes let an unprivileged process listen on 443.
	want := []corev1.Sysctl{{Name: "net.ipv4.ip_unprivileged_port_start", Value: "443"}}
	if got := current.pods(t)[servers].Spec.SecurityContext.Sysctls; !slices.Equal(got, want) {
		t.Errorf("sysctls: got %v, want %v", got, want)
	}
}

func testGKE(t *testing.T, k *releaseCluster, all objects) {
	k.admitsAll(t, "gke", all)
	for key, pod := range all.pods(t) {
		want := map[string]string{servers: "system-cluster-critical", agents: "system-node-critical"}[key]
		if pod.Spec.PriorityClassName != want { // a hook runs before the quota exists
			t.Errorf("%s has the priority class %q, want %q", key, pod.Spec.PriorityClassName, want)
		}
	}
	pod := all.pods(t)[servers]
	pod.Namespace = "restricted"
	k.await(t, "gke", pod, "insufficient quota to match these scopes")
}

func testFargate(t *testing.T, all objects) {
	affinity := get[appsv1.DaemonSet](t, all, agents).Spec.Template.Spec.Affinity.NodeAffinity
	for node, want := range map[string]bool{
		"kubernetes.io/os=linux":                 true,
		"eks.amazonaws.com/compute-type=auto":    true,
		"eks.amazonaws.com/compute-type=fargate": false,
		"type=virtual-kubelet":                   false,
	} {
		set, err := labels.ConvertSelectorToLabelsMap(node)
		check(t, err)
		got := false
		for _, term := range affinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
			var of metav1.LabelSelector
			for _, e := range term.MatchExpressions {
				of.MatchExpressions = append(of.MatchExpressions, metav1.LabelSelectorRequirement{
					Key: e.Key, Operator: metav1.LabelSelectorOperator(e.Operator), Values: e.Values,
				})
			}
			selector, err := metav1.LabelSelectorAsSelector(&of)
			check(t, err)
			got = got || selector.Matches(set)
		}
		if got != want {
			t.Errorf("an agent runs on a node with %s: %t, want %t", node, got, want)
		}
	}
}

func testOpenShift(t *testing.T, k *releaseCluster, defaults objects) {
	for _, pod := range defaults.pods(t) {
		k.await(t, "openshift", pod, "no SCC admits the pod")
	}
	all := k.upgrade(t, chart, webhooks, "-f", chart+"/values-openshift.yaml")
	k.admitsAll(t, "openshift", all)
	driver := get[storagev1.CSIDriver](t, all, "CSIDriver/csi.chancery.dev")
	if got := driver.Labels["security.openshift.io/csi-ephemeral-volume-profile"]; got != "restricted" {
		t.Errorf("the volume profile is %q", got)
	}
	agent := all.pods(t)[agents].Spec
	if got := agent.SecurityContext.SELinuxOptions; *got != (corev1.SELinuxOptions{Type: "spc_t", Level: "s0"}) {
		t.Errorf("the agent's SELinux options are %v", got)
	}
	readOnly := map[string]bool{}
	for _, mount := range agent.Containers[1].VolumeMounts {
		if mount.Name == "socket" {
			readOnly[mount.MountPath] = mount.ReadOnly
		}
	}
	if !maps.Equal(readOnly, map[string]bool{"/run/chancery": true, "/run/chancery-relabel": false}) {
		t.Errorf("the CSI driver's mounts of the socket are read-only as follows: %v", readOnly)
	}
}

func testAutopilot(t *testing.T, k *releaseCluster, defaults objects) {
	k.await(t, "autopilot", defaults.pods(t)[agents], "Autopilot forbids host access")
	all := k.upgrade(t, chart, "-f", chart+"/values-autopilot.yaml")
	k.admitsAll(t, "autopilot", all)
	example := readObjects(t, sidecarExample).pods(t)["Pod/whoami"]
	example.Namespace = "restricted"
	k.await(t, "autopilot", example, "")

	c := configOf(t, all, "chancery", "server.yaml")
	published := c["publishing"].(map[string]any)["configMaps"].(map[string]any)
	selector, err := labels.Parse(published["namespaceSelector"].(string))
	check(t, err)
	for _, managed := range []labels.Set{
		{corev1.LabelMetadataName: "kube-system"},
		{corev1.LabelMetadataName: "gke-gmp-system"},
		{corev1.LabelMetadataName: "gke-managed-other", "addonmanager.kubernetes.io/mode": "Reconcile"},
	} {
		if selector.Matches(managed) {
			t.Errorf("roots are published to the read-only namespace %v", managed)
		}
	}
	if !selector.Matches(labels.Set{corev1.LabelMetadataName: "chancery"}) {
		t.Error("roots are not published to the release's namespace, where kubectl chancery reads them")
	}
	if process.Full() { // testEKS runs the same sidecar
		s := k.startServer(t, k.Server, c)
		s.awaitSVID(t, s.startSidecar(t, "autopilot"))
	}
}

func testEKS(t *testing.T, k *releaseCluster) {
	all := k.upgrade(t, chart)
	t.Run("without TokenReview", func(t *testing.T) {
		if !process.Full() {
			t.Skip("needs CHANCERY_FULL=1")
		}
		c := configOf(t, all, "chancery", "server.yaml")
		c.cluster()["tokenReview"] = "never"
		k.startServer(t, k.withOtherKeys(t), c).startSidecar(t, "never").WaitLog(t, timeout, "TOKEN_KEY_UNKNOWN")
	})
	s := k.startServer(t, k.withOtherKeys(t), configOf(t, all, "chancery", "server.yaml"))
	s.awaitSVID(t, s.startSidecar(t, "eks"))
}

func testLinkerdRoots(t *testing.T, k *releaseCluster) {
	const name = "linkerd-identity-trust-roots"
	mayWrite := func(namespace string) {
		for _, verb := range []string{"create", "patch"} {
			k.awaitAccess(t, authorizationv1.ResourceAttributes{
				Verb: verb, Resource: "configmaps", Namespace: namespace, Name: name,
			})
		}
	}
	k.applyFile(t, "../../deploy/kubernetes/linkerd-publishing")
	mayWrite("linkerd")

	// The manifests' Role does not cover this namespace.
	all := k.upgrade(t, chart, "--set=linkerd.enabled=true,linkerd.proxies=false",
		"--set=linkerd.config.controlNamespace=restricted,server.config.publishing.linkerd=true")
	mayWrite("restricted")
	if process.Full() {
		c := configOf(t, all, "chancery", "server.yaml")
		delete(c["policy"].(map[string]any), "webhook")
		k.startServer(t, k.Server, c).awaitRoots(t, "restricted", name, "ca-bundle.crt")
	}
}

func (k *releaseCluster) awaitAccess(t *testing.T, to authorizationv1.ResourceAttributes) {
	t.Helper()
	review := &authorizationv1.SubjectAccessReview{Spec: authorizationv1.SubjectAccessReviewSpec{
		User: "system:serviceaccount:chancery:chancery", ResourceAttributes: &to,
	}}
	process.Eventually(t, timeout, "servers may "+to.Verb+" "+to.Name, func() error {
		r, err := k.Client.AuthorizationV1().SubjectAccessReviews().Create(t.Context(), review, metav1.CreateOptions{})
		if err == nil && !r.Status.Allowed {
			err = errors.New("they may not")
		}
		return err
	})
}
