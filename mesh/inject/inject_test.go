package inject

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/inject/probe"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

var injector = must(New(Config{Image: "chancery:1", Capture: "node", ImagePullSecrets: []string{"registry"}}))

// admit returns the pod after admission as JSON, or the reason for its rejection.
func admit(pod string) (result, rejection string) {
	data := must(yaml.YAMLToJSON([]byte(pod)))
	w := httptest.NewRecorder()
	injector.ServeHTTP(w, httptest.NewRequest("POST", Path, strings.NewReader(fmt.Sprintf(
		`{"request": {"uid": "1", "operation": "CREATE", "kind": {"kind": "Pod"}, "object": %s}}`, data))))
	var review admissionv1.AdmissionReview
	must(0, json.Unmarshal(w.Body.Bytes(), &review))
	if !review.Response.Allowed {
		return "", review.Response.Result.Message
	}
	if review.Response.Patch != nil {
		data = must(must(jsonpatch.DecodePatch(review.Response.Patch)).Apply(data))
	}
	return string(data), ""
}

func decode(data string) (pod corev1.Pod, initContainers []string) {
	must(0, json.Unmarshal([]byte(data), &pod))
	for _, c := range pod.Spec.InitContainers {
		initContainers = append(initContainers, c.Name)
	}
	return pod, initContainers
}

const probedPod = `
metadata:
  labels: {app: web}
  annotations: {chancery.dev/exclude-inbound-ports: "9000", chancery.dev/exclude-outbound-networks: 10.0.0.0/8}
spec:
  futureField: kept
  imagePullSecrets: [{name: own}, {name: registry}]
  volumes: [{name: data}]
  initContainers:
  - {name: logs, restartPolicy: Always, startupProbe: {tcpSocket: {port: 70}}}
  containers:
  - name: web
    ports: [{name: http, containerPort: 80}]
    startupProbe: {httpGet: {port: http, path: "/up?$(X)", scheme: HTTPS, httpHeaders: [{name: host, value: a}]}}
    livenessProbe: {grpc: {port: 90, service: web}, periodSeconds: 7}
    readinessProbe: {httpGet: {host: elsewhere, port: 80}}
    lifecycle: {preStop: {httpGet: {port: 80, path: /quit}}, postStart: {exec: {command: [x]}}}
`

func TestInjection(t *testing.T) {
	data, _ := admit(probedPod)
	pod, names := decode(data)
	if !slices.Equal(names, []string{initContainer, proxyContainer, drainContainer, "logs"}) ||
		pod.Labels[mesh.ProxyLabel] != mesh.ProxyLabelValue || pod.Labels["app"] != "web" ||
		len(pod.Spec.Volumes) != 3 || len(pod.Spec.ImagePullSecrets) != 2 {
		t.Fatal(data)
	}
	for _, text := range []string{
		"futureField", "--exclude-inbound-ports=9000,15020", "--exclude-outbound-networks=10.0.0.0/8", "elsewhere",
		`"periodSeconds":7`,
	} {
		if !strings.Contains(data, text) {
			t.Errorf("the pod lacks %s: %s", text, data)
		}
	}
	env := pod.Spec.InitContainers[2].Env[2].Value
	web := pod.Spec.Containers[0]
	targets := must(probe.Parse(env))
	if len(targets) != 4 || strings.Contains(env, "$") || web.LivenessProbe.GRPC != nil {
		t.Fatal(data)
	}
	for get, want := range map[*corev1.HTTPGetAction]probe.Target{
		pod.Spec.InitContainers[3].StartupProbe.HTTPGet: {Protocol: "tcp", Port: 70},

		web.StartupProbe.HTTPGet:  {Protocol: "https", Port: 80, Path: "/up?$(X)", Header: http.Header{"Host": {"a"}}},
		web.LivenessProbe.HTTPGet: {Protocol: "grpc", Port: 90, Service: "web"},

		web.Lifecycle.PreStop.HTTPGet: {Protocol: "http", Port: 80, Path: "/quit"},
	} {
		if got := targets[get.Path]; !reflect.DeepEqual(got, want) || get.Port.IntVal != probe.Port {
			t.Errorf("%v leads to %v, want %v", get, got, want)
		}
	}
}

func TestOnlyLastingPodsProbeTheProxy(t *testing.T) {
	for policy, want := range map[string]bool{"Always": true, "OnFailure": false, "Never": false} {
		data, _ := admit("{metadata: {}, spec: {restartPolicy: " + policy + ", containers: [{name: a}]}}")
		pod, _ := decode(data)
		if got := pod.Spec.InitContainers[1].ReadinessProbe != nil; got != want {
			t.Errorf("with restartPolicy %s, the proxy has a readiness probe: %t", policy, got)
		}
		if p := pod.Spec.InitContainers[2].StartupProbe; p == nil || p.FailureThreshold != math.MaxInt32 {
			t.Errorf("with restartPolicy %s, the application does not wait for Envoy without a limit", policy)
		}
	}
}

func TestInjectionIsIdempotent(t *testing.T) {
	for _, pod := range []string{probedPod, "{metadata: {}, spec: {containers: [{name: a}]}}"} {
		once, _ := admit(pod)
		twice, rejection := admit(once)
		if !jsonpatch.Equal([]byte(once), []byte(twice)) || !strings.Contains(once, proxyContainer) {
			t.Errorf("once: %s\ntwice: %s%s", once, twice, rejection)
		}
	}
}

func TestReinvocationAfterAnotherWebhook(t *testing.T) {
	data, _ := admit("{metadata: {}, spec: {containers: [{name: a}]}}")
	pod, _ := decode(data)
	if strings.Contains(data, "15020") {
		t.Errorf("a pod without probes has the probe port: %s", data)
	}
	other, _ := decode(`{"spec": {"containers": [{"name": "vault", "livenessProbe": {"tcpSocket": {"port": 1}}}]}}`)
	pod.Spec.InitContainers = append(other.Spec.Containers, pod.Spec.InitContainers...)
	data, _ = admit(string(must(json.Marshal(pod))))
	pod, names := decode(data)
	if !slices.Equal(names, []string{initContainer, proxyContainer, drainContainer, "vault"}) ||
		pod.Spec.InitContainers[3].LivenessProbe.HTTPGet == nil {
		t.Error(data)
	}
}

func TestSkippedPods(t *testing.T) {
	for _, pod := range []string{
		"spec: {hostNetwork: true}", "metadata: {labels: {chancery.dev/inject: disabled}}",
		"metadata: {annotations: {kubernetes.io/config.mirror: x}}",
	} {
		if got, rejection := admit(pod); got != string(must(yaml.YAMLToJSON([]byte(pod)))) {
			t.Errorf("%s: %s%s", pod, got, rejection)
		}
	}
}

func TestRejectedPods(t *testing.T) {
	for pod, want := range map[string]string{
		`metadata: {labels: {chancery.dev/inject: "false"}}`:                   "use enabled or disabled",
		"metadata: {annotations: {chancery.dev/exclude-outbound-ports: http}}": `exclude-outbound-ports: "http" is not`,
		"metadata: {annotations: {chancery.dev/exclude-outbound-networks: x}}": `"x" is not an IP address`,
		"spec: {securityContext: {runAsUser: 1337}, containers: [{name: a}]}":  "a runs as user 1337",
		"spec: {containers: [{name: a, ports: [{containerPort: 15001}]}]}":     "a uses port 15001",
		"spec: {containers: [{livenessProbe: {httpGet: {port: 15020}}}]}":      "restore the original probe",
		"spec: {initContainers: [{name: istio-proxy}]}":                        "another mesh's proxy",
		"metadata: {annotations: {chancery.dev/access-log: none}}":             "use all or exceptions",
		"spec: {os: {name: windows}}":                                          "needs Linux",
		"spec: 1":                                                              "decoding the pod",
	} {
		if _, got := admit(pod); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", pod, got, want)
		}
	}
}

func TestTheProbePortCountsAsExcluded(t *testing.T) {
	pod := func(ports int) string {
		return "metadata: {annotations: {chancery.dev/exclude-inbound-ports: '" + strings.Repeat("9000,", ports) + "'}}\n" +
			"spec: {containers: [{name: a, readinessProbe: {httpGet: {port: 80}}}]}"
	}
	if _, rejection := admit(pod(63)); rejection != "" {
		t.Error(rejection)
	}
	if _, rejection := admit(pod(64)); !strings.Contains(rejection, "more than 64 entries, counting port 15020") {
		t.Errorf("got %q", rejection)
	}
}

func TestBadReviews(t *testing.T) {
	for _, body := range [][]byte{nil, []byte("{}"), bytes.Repeat([]byte(" "), maxReview+1)} {
		w := httptest.NewRecorder()
		if injector.ServeHTTP(w, httptest.NewRequest("POST", Path, bytes.NewReader(body))); w.Code != 400 {
			t.Errorf("%.10q: status %d", body, w.Code)
		}
	}
}

func TestBadConfig(t *testing.T) {
	for config, want := range map[string]string{
		"{}":                                                 "image is missing",
		"{image: a, imagePullPolicy: never}":                 "imagePullPolicy",
		"{image: a, capture: cni}":                           "use node or pod",
		"{image: a, accessLog: errors}":                      "accessLog is",
		"{image: a, requests: {cpu: lots}}":                  "requests.cpu",
		"{image: a, limits: {ram: 1Gi}}":                     "unknown resource",
		"{image: a, limits: {cpu: 1m}, requests: {cpu: 2m}}": "limits.cpu is less than requests.cpu",
	} {
		var c Config
		must(0, yaml.Unmarshal([]byte(config), &c))
		if _, err := New(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", config, err, want)
		}
	}
}

func TestProbedPortsThatBypassTheProxyAreLabeled(t *testing.T) {
	for excluded, want := range map[string]string{"1, 3, 4": "1.3", "4": ""} {
		result, _ := admit(fmt.Sprintf(`{spec: {containers: [{name: web}]}, metadata: {
  labels: {chancery.dev/direct-probes: "2"},
  annotations: {chancery.dev/probe: "1, 2, mysql://3", chancery.dev/exclude-inbound-ports: %q}}}`, excluded))
		pod, _ := decode(result)
		if got := pod.Labels["chancery.dev/direct-probes"]; got != want || len(warnings(&pod)) > 0 {
			t.Errorf("excluding %s: got %q and the warnings %q, want %q", excluded, got, warnings(&pod), want)
		}
	}
}

func TestAPodNamesTheReleaseThatInjectedIt(t *testing.T) {
	data, _ := admit("{metadata: {labels: {chancery.dev/release: copied}}, spec: {containers: [{name: a}]}}")
	if pod, _ := decode(data); pod.Labels[ReleaseLabel] != "devel" || len(warnings(&pod)) > 0 {
		t.Errorf("the labels are %v, with the warnings %q", pod.Labels, warnings(&pod))
	}
	long := strings.Repeat("1", 62)
	for version, want := range map[string]string{
		"0.10.0": "0.10.0", "v0.10.0": "0.10.0", "v0.10.1-0.20270110-0123abc+dirty": "0.10.1-0.20270110-0123abc_dirty",
		long + "-rc1": long, "my build": "devel",
	} {
		if got := labelValue(version); got != want {
			t.Errorf("%s: got %q, want %q", version, got, want)
		}
	}
}

func TestAPodCannotLogLessThanTheMesh(t *testing.T) {
	for c, smaller := range map[[2]string]bool{
		{"", ""}: false, {"", "exceptions"}: false, {"all", "exceptions"}: false,
		{"exceptions", ""}: true, {"exceptions", "exceptions"}: true, {"exceptions", "all"}: false,
	} {
		in := must(New(Config{Image: "a", AccessLog: c[0]}))
		flags := must(in.bootstrapFlags(map[string]string{accessLogAnnotation: c[1]}))
		if slices.Contains(flags, "--access-log=exceptions") != smaller {
			t.Errorf("mesh and pod %q: %q", c, flags)
		}
	}
}
