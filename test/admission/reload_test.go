package admission

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/installation"
)

// checkReloadWarnings needs a server that may evict pods only in the namespace default.
func checkReloadWarnings(t *testing.T, k installation.Cluster) {
	const (
		subject = "annotation chancery.dev/reload"
		pod     = "{nodeName: n1, serviceAccountName: chancery, restartPolicy: %s, containers: [{name: app, image: app}]}"
	)
	metadata := func(name, value string) string {
		if value != "" {
			value = "chancery.dev/reload: " + value
		}
		return fmt.Sprintf("{%s, labels: {a: b}, annotations: {%s}}", name, value)
	}
	namespace := func(name, value string) string {
		return "{apiVersion: v1, kind: Namespace, metadata: " + metadata("name: "+name, value) + "}"
	}
	deployment := func(name, own, ofPods string) string {
		return fmt.Sprintf("{apiVersion: apps/v1, kind: Deployment, metadata: %s, spec: {selector: {matchLabels: {a: b}}, "+
			"template: {metadata: %s, spec: "+pod+"}}}", metadata("name: "+name, own), metadata("name: a", ofPods), "Always")
	}
	cronJob := fmt.Sprintf("{apiVersion: batch/v1, kind: CronJob, metadata: {name: nightly}, spec: {schedule: '@daily', "+
		"jobTemplate: {spec: {template: {metadata: %s, spec: "+pod+"}}}}}", metadata("name: a", "restart"), "Never")
	bare := fmt.Sprintf("{apiVersion: v1, kind: Pod, metadata: %s, spec: "+pod+"}", metadata("name: bare", "restart"), "Always")

	// Those with a mistake that depends on the servers' config come last.
	objects := strings.Join([]string{
		deployment("correct", "", "restart"), deployment("repeated", "restart", "restart"), namespace("quiet", "none"),
		deployment("misplaced", "restart", ""), deployment("invalid", "", "always"), deployment("aimless", "", "HUP"),
		cronJob, bare, namespace("signals", "HUP"),
		namespace("unlisted", "restart"), deployment("refused, namespace: unlisted", "", "restart"),
	}, "\n---\n")
	mistakes := []string{
		"move it", "use restart, none", "no container mounts", "runs to completion", "without an owner", "only for restarts",
	}
	says := func(who, out string, want ...string) {
		t.Helper()
		if strings.Count(out, subject) != len(want) {
			t.Errorf("%s should have %d warnings:\n%s", who, len(want), out)
		}
		for _, text := range want {
			if !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
				t.Errorf("%s should say %q:\n%s", who, text, out)
			}
		}
	}
	says("kubectl", k.Create(t, objects), append(mistakes, "unlisted: "+subject, "refused: "+subject)...)
	says("policy check", k.Command(t, "policy", "check", "--allow-empty", "-").WithInput(objects).Must(), mistakes...)
	out, _ := k.Admin(t, "why", "default/bare").CombinedOutput() // it has no agent
	says("why", out, "note reload")

	annotate := func(object, value string) string {
		return k.Kubectl(t, "annotate", "--overwrite", object, "chancery.dev/reload="+value).Must()
	}
	says("an update of a pod", annotate("pod/bare", "USR1"), "no container mounts")
	says("an update of a namespace", annotate("namespace/quiet", "restart"), "restarts.namespaces")
	says("a listed namespace", annotate("namespace/default", "restart"))
}
