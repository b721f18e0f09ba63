package admission

import (
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/process"
)

// tenant is a restricted namespace with a quota on CPU limits, and optionally a LimitRange.
const tenant = `
---
{apiVersion: v1, kind: Namespace, metadata: {name: %[1]s,
  labels: {chancery.dev/inject: enabled, pod-security.kubernetes.io/enforce: restricted}}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: %[1]s}}
---
{apiVersion: v1, kind: ResourceQuota, metadata: {name: team, namespace: %[1]s}, spec: {hard: {limits.cpu: 4}}}
---
{apiVersion: v1, kind: LimitRange, metadata: {name: team, namespace: %[1]s}, spec: {limits: [%[2]s]}}
`

// mirrorWebhook runs after the injector, because the API server sorts them by name.
const mirrorWebhook = `
---
{apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration, metadata: {name: mirror},
 webhooks: [{name: mirror.example.com, admissionReviewVersions: [v1], sideEffects: None,
  clientConfig: {url: %q, caBundle: %q}, objectSelector: {matchLabels: {app: web}},
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]}]}
`

const restrictedPod = `
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  containers:
  - name: web
    image: web
    readinessProbe: {tcpSocket: {port: 80}}
    resources: {limits: {cpu: 100m}}
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
`

// mirror prefixes the images of init containers.
func mirror(w http.ResponseWriter, r *http.Request) {
	var review admissionv1.AdmissionReview
	var pod corev1.Pod
	json.NewDecoder(r.Body).Decode(&review)
	json.Unmarshal(review.Request.Object.Raw, &pod)
	ops := []any{}
	for i, c := range pod.Spec.InitContainers {
		path := fmt.Sprintf("/spec/initContainers/%d/image", i)
		ops = append(ops, map[string]string{"op": "add", "path": path, "value": "mirror/" + c.Image})
	}
	patch, _ := json.Marshal(ops)
	review.Response = &admissionv1.AdmissionResponse{
		UID: review.Request.UID, Allowed: true, Patch: patch, PatchType: new(admissionv1.PatchTypeJSONPatch),
	}
	json.NewEncoder(w).Encode(review)
}

func (k *webhookCluster) testInjection(t *testing.T) {
	hook := httptest.NewTLSServer(http.HandlerFunc(mirror))
	defer hook.Close()
	root := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: hook.Certificate().Raw})
	k.Create(t, fmt.Sprintf(mirrorWebhook, hook.URL, base64.StdEncoding.EncodeToString(root))+
		fmt.Sprintf(tenant, "quota", "")+
		fmt.Sprintf(tenant, "ranged", "{type: Container, default: {cpu: 200m}, max: {memory: 256Mi}}"))
	var pod corev1.Pod
	check(t, yaml.Unmarshal([]byte(restrictedPod), &pod))
	core := k.Client.CoreV1()
	for namespace, want := range map[string]string{"quota": "500m 512Mi", "ranged": "200m 256Mi"} {
		// The quota takes effect with its status, which no controller writes here.
		_, err := core.ResourceQuotas(namespace).Patch(t.Context(), "team", types.MergePatchType,
			[]byte(`{"status": {"hard": {"limits.cpu": "4"}, "used": {"limits.cpu": "0"}}}`), metav1.PatchOptions{},
			"status")
		check(t, err)
		process.Eventually(t, timeout, "a pod is admitted in "+namespace, func() error {
			got, err := core.Pods(namespace).Create(t.Context(), &pod, metav1.CreateOptions{DryRun: []string{"All"}})
			if err != nil {
				return err
			}
			if len(got.Spec.InitContainers) != 3 {
				return errors.New("it has no proxy")
			}
			proxy := got.Spec.InitContainers[1]
			if l := proxy.Resources.Limits; fmt.Sprint(l.Cpu(), " ", l.Memory()) != want ||
				proxy.Image != "mirror/envoy:1" || len(proxy.VolumeMounts) != 2 {
				return fmt.Errorf("the proxy is %v", &proxy)
			}
			return nil
		})
	}

	// A pod's author cannot pass off containers as injected ones, even with the UID that marks those.
	pod.UID = "chancery-injected"
	pod.Spec.InitContainers = []corev1.Container{{Name: "chancery-proxy", Image: "own"}}
	got, err := core.Pods("quota").Create(t.Context(), &pod, metav1.CreateOptions{})
	check(t, err)
	if image := got.Spec.InitContainers[1].Image; image != "mirror/envoy:1" || got.UID == pod.UID {
		t.Errorf("the pod has UID %s and the proxy image %s", got.UID, image)
	}
	apply := func() (*corev1.Pod, error) {
		data, _ := json.Marshal(pod)
		return core.Pods("ranged").Patch(t.Context(), pod.Name, types.ApplyPatchType, data,
			metav1.PatchOptions{FieldManager: "test"})
	}
	if _, err := apply(); err == nil || !strings.Contains(err.Error(), "uid mismatch") {
		t.Errorf("server-side apply with a UID: %v", err)
	}
	pod.UID = ""
	got, err = apply()
	check(t, err)
	if image := got.Spec.InitContainers[1].Image; image != "mirror/envoy:1" || len(got.UID) != 36 {
		t.Errorf("after server-side apply, the pod has UID %s and the proxy image %s", got.UID, image)
	}

	pod.Annotations = map[string]string{"chancery.dev/proxy-cpu": "1"}
	pod.Name = "annotated"
	k.awaitWarning(t, "/api/v1/namespaces/quota/pods", pod, `"chancery.dev/proxy-cpu" is unknown`)
	k.testCopies(t, got)
}

// testCopies creates an injected pod again without its labels, as `kubectl debug --copy-to` does, in a namespace that
// has not opted in.
func (k *webhookCluster) testCopies(t *testing.T, injected *corev1.Pod) {
	k.Create(t, `{apiVersion: v1, kind: Namespace, metadata: {name: copies}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: copies}}`)
	for _, c := range []struct {
		name     string
		labels   map[string]string
		init     []corev1.Container
		captured bool
	}{
		{"copy", nil, injected.Spec.InitContainers, true},
		{"opted-out", map[string]string{"chancery.dev/inject": "disabled"}, injected.Spec.InitContainers, false},
		{"other-init-container", nil, []corev1.Container{{Name: "setup", Image: "a"}}, false},
		{"plain", map[string]string{"app": "a"}, nil, false},
	} {
		pod := &corev1.Pod{Name: c.name, Labels: c.labels, Spec: injected.Spec}
		pod.Spec.InitContainers = c.init
		got, err := k.Client.CoreV1().Pods("copies").Create(t.Context(), pod, metav1.CreateOptions{DryRun: []string{"All"}})
		check(t, err)
		if (got.Labels["chancery.dev/capture"] != "") != c.captured || len(got.Spec.InitContainers) != len(c.init) {
			t.Errorf("%s has the labels %v and %d init containers", c.name, got.Labels, len(got.Spec.InitContainers))
		}
	}
}

// testInjectionWarnings needs no server.
func (k *webhookCluster) testInjectionWarnings(t *testing.T) {
	k.Kubectl(t, "create", "serviceaccount", "default").Must()
	const (
		spec     = "spec: {restartPolicy: %s, containers: [{name: a, image: a}]}"
		selector = "selector: {matchExpressions: [{key: absent, operator: DoesNotExist}]}"
	)
	always := fmt.Sprintf(spec, "Always")
	never := fmt.Sprintf(spec, "Never")
	const deployments = "/apis/apps/v1/namespaces/default/deployments"
	objects := map[string]string{
		"/api/v1/namespaces":              "metadata: {name: x, %s}",
		"/api/v1/namespaces/default/pods": "{metadata: {name: x, %s}, spec: {hostNetwork: true, " + always[7:] + "}",
		deployments:                       "{metadata: {name: x}, spec: {" + selector + ", template: {metadata: {%s}, " + always + "}}}",
		"/apis/batch/v1/namespaces/default/cronjobs": "{metadata: {name: x}, spec: {schedule: '@daily', " +
			"jobTemplate: {spec: {template: {metadata: {%s}, " + never + "}}}}}",
	}
	warns := func(path, text, want string) {
		t.Helper()
		var object any
		check(t, yaml.Unmarshal([]byte(text), &object))
		k.awaitWarning(t, path, object, want)
	}
	for path, object := range objects {
		for _, c := range [][2]string{
			{"labels: {chancery.dev/inject: 'true'}", "must be enabled or disabled"},
			{"labels: {chancery.dev/injection: enabled}", "chancery.dev/injection has no effect"},
			{"labels: {chancery.io/inject: enabled}", "chancery.io/inject has no effect"},
			{"labels: {chancry.dev/inject: enabled}", "chancry.dev/inject has no effect"},
			{"labels: {chancery-injection: enabled}", "chancery-injection has no effect"},
			{"annotations: {chancery.dev/injcet: enabled}", "chancery.dev/injcet has no effect"},
			{"annotations: {chancery.dev/inject: disabled}", "no effect as an annotation"},
			{"labels: {chancery.dev/inject: disabled, istio-injection: enabled, chancery.dev/roots: x}", ""},
			{"", ""},
		} {
			warns(path, fmt.Sprintf(object, c[0]), c[1])
		}
	}
	misplaced := strings.Replace(objects[deployments], "name: x", "name: x, labels: {chancery.dev/inject: enabled}", 1)
	warns(deployments, fmt.Sprintf(misplaced, ""), "make it a label of the pod template")
	warns(deployments, fmt.Sprintf(misplaced, "labels: {chancery.dev/inject: enabled}"), "")
}

// awaitWarning waits until an object is admitted with one warning that contains want, or with none if that is empty.
func (k *webhookCluster) awaitWarning(t *testing.T, path string, object any, want string) {
	t.Helper()
	data, err := json.Marshal(object)
	check(t, err)
	process.Eventually(t, timeout, fmt.Sprintf("%s gets the warning %q", data, want), func() error {
		result := k.Client.RESTClient().Post().AbsPath(path).Param("dryRun", "All").
			SetHeader("Content-Type", "application/json").WarningHandler(rest.NoWarnings{}).Body(data).Do(t.Context())
		check(t, result.Error())
		got := result.Warnings()
		if len(got) != min(1, len(want)) || (want != "" && !strings.Contains(got[0].Text, want)) {
			return fmt.Errorf("it gets %v", got)
		}
		return nil
	})
}
