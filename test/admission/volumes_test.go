package admission

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
)

// The chart has its default values here, so there is no mesh.
func TestMistakesWithAVolumeAreNamed(t *testing.T) {
	k := installation.NewCluster(t)
	hook := process.FreeAddr(t)
	if config := render(t, "", "server"); !strings.Contains(config, "chancery-policy.default.svc") ||
		!strings.Contains(config, "name: webhook") {
		t.Error("the servers lack the webhook's name or port")
	}
	k.Create(t, strings.ReplaceAll(render(t, "", "rbac", "webhook"),
		`service: {namespace: "default", name: chancery-policy, path: /validate}`,
		"url: https://"+strings.Replace(hook, "127.0.0.1", "localhost", 1)+"/validate"))
	k.WriteServerKubeconfig(t, "default")
	k.Write(t, "server.yaml", fmt.Sprintf(`{trustDomain: cluster.local,
  listen: "127.0.0.1:0", metrics: "127.0.0.1:0", serverNames: [localhost], state: {sqlite: state.db},
  auditLog: audit.jsonl, clusters: [{name: c, issuer: %q, audiences: [chancery], kubeconfig: kubeconfig}],
  policy: {clusters: [{name: c, status: none}], webhook: {listen: %q}},
  restarts: {namespaces: [default]}}`, k.Issuer, hook))
	k.InitAuthority(t)
	server := k.Start(t, "server", "server.yaml")

	spec := func(attributes, image, mount string) string {
		return fmt.Sprintf(`{nodeName: n1, serviceAccountName: chancery, restartPolicy: RESTART,
  volumes: [{name: tls, csi: {driver: csi.chancery.dev, readOnly: true, volumeAttributes: {%s}}}],
  containers: [{name: app, image: %s, volumeMounts: [{name: tls, mountPath: /tls%s}]}]}`, attributes, image, mount)
	}
	object := func(kind, name, spec string) string {
		template := "template: {metadata: {labels: {a: b}}, spec: " + spec + "}"
		form := map[string][3]string{
			"Pod":        {"v1", spec, "Always"},
			"Deployment": {"apps/v1", "{selector: {matchLabels: {a: b}}, " + template + "}", "Always"},
			"CronJob":    {"batch/v1", "{schedule: '@daily', jobTemplate: {spec: {" + template + "}}}", "Never"},
		}[kind]
		return fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {name: %s}, spec: %s}",
			form[0], kind, name, strings.Replace(form[1], "RESTART", form[2], 1))
	}
	subPath := spec("files: pem", "app", ", subPath: svid.pem")
	process.Eventually(t, timeout, "the webhook answers", func() error {
		out := k.Kubectl(t, "create", "--dry-run=server", "-f", "-").WithInput(object("Pod", "first", subPath)).Must()
		if !strings.Contains(out, "Warning: first: ") {
			return fmt.Errorf("kubectl says %s", out)
		}
		return nil
	})

	for name, c := range map[string]struct{ spec, want string }{
		"subpath":  {subPath, `container "app" mounts a subPath, which gets no renewals`},
		"socket":   {spec("", "app", ", subPath: agent.sock"), "loses the socket"},
		"writable": {strings.Replace(spec("", "app", ""), "readOnly: true,", "", 1), "is not read-only"},
		"typo":     {spec("file: pem", "app", ""), `attribute "file" is ignored`},
		"postgres": {spec("files: pem", "postgres", ""), "refuses the key, whose mode is 0644"},
		"nginx":    {spec("files: pem", "nginx", ""), ""},
	} {
		says := func(who, out, topic string) {
			t.Helper()
			if strings.Contains(out, topic) != (c.want != "") || !strings.Contains(out, c.want) {
				t.Errorf("%s about %s should say %q:\n%s", who, name, c.want, out)
			}
		}
		for _, kind := range []string{"Pod", "Deployment", "CronJob"} {
			manifest := object(kind, name, c.spec)
			says("kubectl", k.Create(t, manifest), "Warning: ")
			out := k.Command(t, "policy", "check", "--allow-empty", "-").WithInput(manifest).Must()
			says("policy check", out, "warning reading")
		}
		out, _ := k.Admin(t, "why", "default/"+name).CombinedOutput() // no pod has an agent
		says("why", out, "PROBLEM  volume")
	}
	out, err := k.Command(t, "policy", "check", "--kubeconfig", k.AdminKubeconfig).CombinedOutput()
	if err != nil || !strings.Contains(out, "default/subpath: volume") || !strings.Contains(out, " 5 warnings") {
		t.Errorf("policy check of the cluster: %v: %s", err, out)
	}

	checkReloadWarnings(t, k)

	// From here on, every call of the webhook fails.
	server.Kill()
	k.Create(t, object("Pod", "unwarned", subPath))
	k.Kubectl(t, "patch", "validatingwebhookconfiguration", "chancery-policy", "--type", "json", "-p",
		`[{"op": "replace", "path": "/webhooks/0/failurePolicy", "value": "Fail"}]`).Must()
	process.Eventually(t, timeout, "a call refuses the pod", func() error {
		out, err := k.Kubectl(t, "create", "--dry-run=server", "-f", "-").
			WithInput(object("Pod", "sent", subPath)).CombinedOutput()
		if err == nil {
			return fmt.Errorf("kubectl says %s", out)
		}
		return nil
	})
	k.Kubectl(t, "label", "pod", "subpath", "unsent=true").Must()
	k.Kubectl(t, "create", "namespace", "unsent").Must()
	for _, unsent := range []string{
		spec("", "app", ""), strings.Replace(subPath, "csi.chancery.dev", "other.example", 1),
		strings.ReplaceAll(subPath, "name: tls", "name: chancery-proxy-ready"),
		"{serviceAccountName: chancery, restartPolicy: RESTART, containers: [{name: app, image: app}]}",
	} {
		for _, kind := range []string{"Pod", "Deployment", "CronJob"} {
			k.Kubectl(t, "create", "--dry-run=server", "-f", "-").WithInput(object(kind, "unsent", unsent)).Must()
		}
	}
}
