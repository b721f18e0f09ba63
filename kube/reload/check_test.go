package reload

import (
	"fmt"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

func TestCheckObject(t *testing.T) {
	const (
		off   = "they may not; allow it"
		files = `{volumes: [{name: tls, csi: {driver: csi.chancery.dev, volumeAttributes: {files: pem}}}],
			containers: [{name: app, volumeMounts: [{name: tls}]}]}`
		plain    = `{containers: [{name: app}]}`
		finishes = `{restartPolicy: Never, containers: [{name: app}]}`
	)
	object := func(kind, value, spec string) string {
		return fmt.Sprintf("{kind: %q, metadata: {annotations: {%s: %q}}, spec: %s}", kind, Annotation, value, spec)
	}
	template := func(value, spec string) string { return "{template: " + object("", value, spec) + "}" }
	cronJob := func(ofJob, ofPod string) string {
		return object("CronJob", "", "{jobTemplate: "+object("", ofJob, template(ofPod, finishes))+"}")
	}
	owned := strings.Replace(object("Pod", "restart", plain), "metadata: {",
		"metadata: {ownerReferences: [{kind: ReplicaSet, controller: true}], ", 1)
	for _, c := range []struct{ object, refusal, want string }{
		{object("Namespace", "restart", "{}"), "", ""},
		{object("Namespace", "none", "{}"), off, ""},
		{object("Namespace", "restart", "{}"), off, off},
		{object("Namespace", "HUP", "{}"), "", "only for restarts"},
		{object("Pod", "HUP", files), off, ""},
		{object("Pod", "none", plain), off, ""},
		{object("Pod", "HUP", plain), "", "no container mounts"},
		{object("Pod", "HUP:other", files), "", "no container other"},
		{object("Pod", "KILL", files), "", "the signals are"},
		{object("Pod", "restart", plain), off, "without an owner"},
		{owned, "", ""},
		{owned, off, off},
		{object("Deployment", "", template("restart", plain)), "", ""},
		{object("Deployment", "restart", template("restart", plain)), "", ""},
		{object("Deployment", "", template("HUP", files)), off, ""},
		{object("Deployment", "", template("restart", plain)), off, off},
		{object("Deployment", "", template("true", plain)), "", "use restart"},
		{object("Deployment", "none", template("", plain)), "", "move it"},
		{object("Job", "", template("restart", finishes)), "", "runs to completion"},
		{cronJob("", "restart"), "", "runs to completion"},
		{cronJob("none", ""), "", "move it"},
		{cronJob("", "none"), off, ""},
	} {
		data, err := yaml.YAMLToJSON([]byte(strings.ReplaceAll(c.object, "\t", " ")))
		if err != nil {
			t.Fatal(err)
		}
		got := CheckObject(data, c.refusal)
		if len(got) != min(len(c.want), 1) || !strings.Contains(strings.Join(got, ""), c.want) {
			t.Errorf("%s, with the refusal %q: got %q, want %q", c.object, c.refusal, got, c.want)
		}
	}
}
