package reload

import (
	"reflect"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestParse(t *testing.T) {
	for value, want := range map[string]Request{
		"": {}, "none": {}, "Restart": {Restart: true}, "sighup": {Signal: "HUP"},
		"USR2: haproxy": {Signal: "USR2", Container: "haproxy"},
		"HUP,restart":   {Restart: true, Signal: "HUP"}, "restart, HUP:web": {true, "HUP", "web"},
	} {
		if got, err := Parse(value); got != want || err != nil {
			t.Errorf("%q: got %+v, %v", value, got, err)
		}
	}
	for _, value := range []string{"KILL", "STOP", "1", "true", "HUP:", "HUP:a/b", "restart:web", "HUP,USR1", "none,restart", "restart,"} {
		if got, err := Parse(value); got != (Request{}) || err == nil {
			t.Errorf("%q: got %+v", value, got)
		}
	}
	if restart, err := ParseOfNamespace("HUP"); restart || err == nil {
		t.Error("a namespace can ask for a signal")
	}
}

func profileOf(t *testing.T, manifest string) *Profile {
	t.Helper()
	var pod corev1.Pod
	if err := yaml.UnmarshalStrict([]byte(manifest), &pod); err != nil {
		t.Fatal(err)
	}
	return ProfileOf(&pod)
}

func TestProfile(t *testing.T) {
	p := profileOf(t, `
metadata:
  labels: {pod-template-hash: abc}
  annotations: {chancery.dev/reload: " restart\n"}
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-abc, controller: true}]
spec:
  volumes:
  - {name: tls, secret: {secretName: tls}}
  - {name: ca, projected: {sources: [{secret: {name: peer, items: [{key: ca.crt}]}}, {configMap: {name: kube-root-ca.crt}}]}}
  - {name: roots, configMap: {name: chancery-roots}}
  - {name: files, csi: {driver: csi.chancery.dev, volumeAttributes: {files: pem}}}
  - {name: socket, csi: {driver: csi.chancery.dev}}
  - {name: linkerd-identity-end-entity, emptyDir: {}}
  initContainers:
  - {name: chancery-proxy, restartPolicy: Always, volumeMounts: [{name: socket}]}
  - {name: convert, volumeMounts: [{name: tls}]}
  containers:
  - {name: agent, args: [agent], volumeMounts: [{name: roots}]}
  - name: web
    volumeMounts: [{name: ca}, {name: files}]
    env: [{name: KEY, valueFrom: {secretKeyRef: {name: env, key: tls.key}}}]
status:
  initContainerStatuses: [{name: convert, state: {terminated: {startedAt: "2027-01-01T00:00:00Z"}}}]
  containerStatuses: [{name: web, state: {terminated: {startedAt: "2027-01-01T00:00:09Z"}}}]
`)
	p.Reads[0].Started = p.Reads[0].Started.UTC()
	want := &Profile{Value: Restart, Owner: Owner{"apps/v1", "Deployment", "web"}, Reads: []Read{
		{Source: Secret, Name: "tls", Started: time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)},
		{Source: Secret, Name: "peer", OnlyRoots: true}, {Source: Files}, {Source: Secret, Name: "env"},
	}}
	if !reflect.DeepEqual(p, want) {
		t.Errorf("got %+v\nwant %+v", p, want)
	}
	if !profileOf(t, "spec: {volumes: [{name: data, emptyDir: {}}]}").HasEmptyDir {
		t.Error("an emptyDir of the pod's own is not noticed")
	}
}

func TestPodsThatAreNeverEvicted(t *testing.T) {
	const asks = "metadata: {annotations: {chancery.dev/reload: restart}, ownerReferences: "
	for manifest, want := range map[string]string{
		asks + "[]}": "without an owner",
		asks + "[{kind: Node, controller: true}]}":                                  "without an owner",
		asks + "[{kind: Job, controller: true}]}\nspec: {restartPolicy: OnFailure}": "runs to completion",
	} {
		if got := profileOf(t, manifest).Mistake; !strings.Contains(got, want) {
			t.Errorf("%s: got %q", manifest, got)
		}
	}
}
