package platforms

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/deploy/bootstrap"
	"github.com/chancery-project/chancery/kube/dependents"
	"github.com/chancery-project/chancery/test/process"
)

// hooked runs Helm with its hooks. The test plays the Job controller, and runs each Job's check of features in use with
// that Job's permissions.
type hooked struct {
	*testing.T
	*releaseCluster
	program string
}

func newHooked(t *testing.T, tool string) *hooked {
	program := process.Tool(t, tool)
	t.Setenv("HELM_MAX_HISTORY", "0")
	return &hooked{t, newReleaseCluster(t), program}
}

// helm returns the output of the Jobs, and Helm's error.
func (h *hooked) helm(args string) (logs string, err error) {
	ctx, cancel := context.WithCancel(h.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
			jobs, err := h.Client.BatchV1().Jobs("chancery").List(ctx, metav1.ListOptions{})
			for i := 0; err == nil && i < len(jobs.Items); i++ {
				if job := &jobs.Items[i]; job.Status.StartTime == nil {
					logs += h.runJob(job)
				}
			}
		}
	})
	_, err = process.NewCommand(h.T, h.program, append(strings.Fields(args), "-n", "chancery",
		"--kubeconfig", h.AdminKubeconfig, "--qps=1000", "--burst-limit=1000")...).Output()
	cancel()
	wg.Wait()
	return logs, err
}

func (h *hooked) runJob(job *batchv1.Job) string {
	var out strings.Builder
	err := h.guard(&job.Spec.Template.Spec, &out)
	if apierrors.IsForbidden(err) { // the API server learns of the binding with a delay
		return ""
	}
	now := time.Now().UTC().Format(time.RFC3339)
	status := `"succeeded": 1, "completionTime": "` + now + `", "conditions": [
		{"type": "SuccessCriteriaMet", "status": "True"}, {"type": "Complete", "status": "True"}]`
	if err != nil {
		fmt.Fprintln(&out, err)
		status = `"failed": 1, "conditions": [
			{"type": "FailureTarget", "status": "True"}, {"type": "Failed", "status": "True"}]`
	}
	if _, err := h.Client.BatchV1().Jobs(job.Namespace).Patch(h.Context(), job.Name, types.MergePatchType,
		[]byte(`{"status": {"startTime": "`+now+`", `+status+`}}`), metav1.PatchOptions{}, "status"); err != nil {
		h.Error(err)
	}
	return out.String()
}

func (h *hooked) guard(spec *corev1.PodSpec, out *strings.Builder) error {
	token, err := h.RequestToken(h.Context(), "chancery", spec.ServiceAccountName, authenticationv1.TokenRequestSpec{})
	if err != nil {
		return err
	}
	kubeconfig := h.Path("job.kubeconfig")
	if err := h.WriteKubeconfig(kubeconfig, &clientcmdapi.AuthInfo{Token: token}); err != nil {
		return err
	}
	c := spec.Containers[0]
	command := "upgrade"
	if c.Args[1] == "guard" {
		command = c.Args[2]
	}
	plan, err := dependents.ParsePlan(c.Env[len(c.Env)-1].Value)
	if err != nil {
		return err
	}
	return bootstrap.Guard(h.Context(), kubeconfig, command, plan, extensions.Chart(), out)
}

func (h *hooked) succeeds(args string) {
	h.Helper()
	if logs, err := h.helm(args); err != nil {
		h.Fatalf("helm %s: %v\n%s", args, err, logs)
	}
}

func (h *hooked) refuses(args string, texts ...string) string {
	h.Helper()
	logs, err := h.helm(args)
	for _, text := range append(texts, "is refused") {
		if err == nil || !strings.Contains(logs, text) {
			h.Fatalf("helm %s: want a refusal with %q, got %v\n%s", args, text, err, logs)
		}
	}
	return logs
}

// forgetRollback runs the command that a refused rollback prints.
func (h *hooked) forgetRollback(logs string) {
	h.Helper()
	_, command, _ := strings.Cut(logs, "kubectl ")
	command, _, _ = strings.Cut(command, "`")
	h.Kubectl(h.T, strings.Fields(command)...).Must()
}

func (h *hooked) pod(namespace, name, labels, spec string) {
	h.Helper()
	var pod corev1.Pod
	check(h.T, yaml.UnmarshalStrict(fmt.Appendf(nil,
		"{metadata: {name: %s, labels: {%s}}, spec: {containers: [{name: a, image: a}], %s}}",
		name, labels, spec), &pod))
	_, err := h.Client.CoreV1().Pods(namespace).Create(h.Context(), &pod, metav1.CreateOptions{})
	check(h.T, err)
}

func (h *hooked) injects() bool {
	_, err := h.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().
		Get(h.Context(), "chancery-inject", metav1.GetOptions{})
	return err == nil
}

const (
	upgradeWith    = "upgrade --install chancery " + chart + " --disable-openapi-validation --set image=chancery"
	injectedLabels = "chancery.dev/capture: node"
	injectedPod    = "nodeName: n1, initContainers: [{name: chancery-proxy, image: a}], " +
		"volumes: [{name: a, csi: {driver: csi.chancery.dev}}]"
)

var forceValue = regexp.MustCompile(`force=[\w-]+`)

func TestHelmKeepsFeaturesInUse(t *testing.T) {
	t.Run("Helm 4", func(t *testing.T) { testHelmKeepsFeatures(newHooked(t, "kubernetes/bin/helm")) })
	t.Run("Helm 3", func(t *testing.T) {
		if !process.Full() {
			t.Skip("needs CHANCERY_FULL=1")
		}
		testHelmKeepsFeatures(newHooked(t, "helm3/bin/helm"))
	})
}

const withMesh, meshUsers = upgradeWith + ",mesh.enabled=true", "used by 1 pod: default/web"

func testHelmKeepsFeatures(h *hooked) {
	h.succeeds(upgradeWith)
	h.succeeds(withMesh)
	_, err := h.Client.CoreV1().Namespaces().Get(h.Context(), "istio-system", metav1.GetOptions{})
	check(h.T, err)
	h.pod("default", "web", injectedLabels, injectedPod)

	h.forgetRollback(h.refuses("rollback chancery 1", meshUsers, "--no-hooks"))
	h.refuses("uninstall chancery", "default/web", "--no-hooks")
	h.succeeds("rollback chancery 2") // as the refusal says
	token := forceValue.FindString(h.refuses(upgradeWith, "proxy injection", "mesh.enabled", meshUsers))
	out, _ := h.Command(h.T, "preflight", "--kubeconfig", h.AdminKubeconfig).Output()
	if !strings.Contains(out, meshUsers) || !strings.Contains(out, token) {
		h.Errorf("preflight does not warn with %s:\n%s", token, out)
	}

	readme, err := os.ReadFile("../../README.md")
	check(h.T, err)
	command := regexp.MustCompile(`(?m)^helm (upgrade (.*\\\n)*.*)`).FindStringSubmatch(string(readme))[1]
	h.succeeds(strings.NewReplacer("\\\n", "", "deploy/helm/chancery", chart, "$IMAGE", "chancery", "--wait", "").
		Replace(command))
	if !h.injects() {
		h.Fatal("the README's command removed the webhook")
	}
	testUnusableRelease(h)
	if process.Full() {
		testForce(h)
		testUnusedFeatures(h)
	}
}

func testForce(h *hooked) {
	h.forgetRollback(h.refuses("rollback chancery 1"))
	h.succeeds("rollback chancery 1 --no-hooks")
	if h.injects() {
		h.Fatal("the forced rollback left the webhook")
	}
	h.succeeds("rollback chancery 2")

	token := forceValue.FindString(h.refuses(upgradeWith))
	h.refuses(upgradeWith+",naming.enabled=false,"+token, "secure naming")
	h.succeeds(upgradeWith + "," + token)
	h.succeeds(upgradeWith) // nothing more is removed
	h.succeeds(withMesh + "," + token)
	h.refuses(upgradeWith+","+token, meshUsers) // the value was left behind
}

// testUnusedFeatures checks that only running pods prevent a change.
func testUnusedFeatures(h *hooked) {
	h.pod("default", "agent", "app.kubernetes.io/name: chancery-agent",
		"nodeName: n1, serviceAccountName: chancery-agent")
	_, err := h.Client.CoreV1().Nodes().Create(h.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{
		Name: "n1", Labels: map[string]string{"kubernetes.io/os": "linux", "pool": "old"},
	}}, metav1.CreateOptions{})
	check(h.T, err)
	h.refuses(withMesh+",agent.nodeSelector.pool=new", "the agent of 1 node", meshUsers)
	h.succeeds(withMesh + ",agent.nodeSelector.pool=old")

	_, err = h.Client.CoreV1().Pods("default").Patch(h.Context(), "web", types.MergePatchType,
		[]byte(`{"status": {"phase": "Succeeded"}}`), metav1.PatchOptions{}, "status")
	check(h.T, err)
	h.succeeds("rollback chancery 1")
	h.succeeds("rollback chancery 2")
	h.succeeds("uninstall chancery")
	if _, err := h.Client.RbacV1().ClusterRoles().Get(h.Context(), "chancery-guard", metav1.GetOptions{}); err == nil {
		h.Error("the hook's permissions outlive the release")
	}
	_, err = h.Client.CoreV1().Namespaces().Get(h.Context(), "istio-system", metav1.GetOptions{})
	check(h.T, err)

	h.pod("default", "db", injectedLabels, injectedPod)
	const remote = upgradeWith + ",server.enabled=false,remoteServers.addresses={ca.example:8443}"
	h.succeeds(remote)
	h.refuses(remote+",agent.enabled=false", "the node agents", "default/db")
	h.succeeds("uninstall chancery --no-hooks")
}

func TestRootNamespace(t *testing.T) {
	const mesh = "--set=mesh.enabled=true"
	for _, c := range []struct{ args, created, configured string }{
		{"--is-upgrade", "", ""},
		{"--is-upgrade " + mesh, "istio-system", ""},
		{mesh, "", ""}, // a rendered chart may be beside Istio
		{mesh + ",mesh.installCRDs=true", "istio-system", ""},
		{mesh + ",mesh.installCRDs=true,policy.createRootNamespace=false", "", ""},
		{mesh + ",mesh.installCRDs=true,policy.rootNamespace=root", "root", "root"},
		{mesh + ",mesh.installCRDs=true,policy.rootNamespace=chancery", "", "chancery"},
	} {
		all := render(t, strings.Fields(c.args)...)
		for _, name := range []string{"istio-system", "root", "chancery"} {
			if got := strings.Contains(all["Namespace/"+name], "resource-policy: keep"); got != (name == c.created) {
				t.Errorf("%s: namespace %s is created and kept: %t", c.args, name, got)
			}
		}
		config := configOf(t, all, "chancery", "server.yaml")
		for _, group := range []string{"policy", "mesh", "naming"} {
			keys, _ := config[group].(map[string]any)
			if got, _ := keys["rootNamespace"].(string); got != c.configured {
				t.Errorf("%s: %s.rootNamespace is %q", c.args, group, got)
			}
		}
	}
}
