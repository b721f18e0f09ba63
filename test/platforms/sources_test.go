package platforms

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/test/process"
)

// rootSource is a source of the root in the chart's values. In its texts, NAME is "old" or "new", and PORT is a port
// that only it uses.
type rootSource struct {
	key, value string // of the config; the key "issuer" stands for the value cacertsSecret
	with       string // for rotation.replace
	role, rule string // the Role that the servers need in the namespace NAME, and its resource
	port       string // that the servers must reach
}

var (
	fingerprint = "sha256:" + strings.Repeat("ab", 32)
	rootSources = map[string]rootSource{
		"sealed":  {with: "generate"},
		"offline": {with: "root.pem"},
		"files":   {key: "issuer", value: "NAME", with: fingerprint},
		"secrets": {key: "keys", value: "{secrets: {namespace: NAME, inCluster: true}, svidType: mldsa65}",
			with: "generate", role: "chancery-server-keys", rule: "secrets"},
		"kms": {key: "keys", value: "{kms: 'gcpkms:ring=projects/NAME-project/locations/eu/keyRings/r'}",
			with: "generate", port: "988"},
		"vault": {key: "parent", value: "{vault: {address: 'https://NAME.test:PORT', kubernetes: {role: r}}}",
			with: fingerprint, port: "PORT"},
		"cfssl": {key: "parent", value: "{cfssl: {address: 'https://NAME.test:PORT', authKeyFile: /extra/NAME}}",
			with: "root.pem", port: "PORT"},
		"chancery": {key: "parent", value: "{chancery: {server: 'NAME.test:PORT', serverRoots: root.pem}}",
			with: fingerprint, port: "PORT"},
		"cert-manager": {key: "parent", value: "{certManager: {inCluster: true, namespace: NAME, issuer: i}}",
			with: fingerprint, role: "chancery-server-parent", rule: "certificaterequests"},
		"parent-files": {key: "parent", value: "{files: {tls: /extra/NAME}}", with: fingerprint},
	}
	// replacements are the reasons and controls of rotation.replace.
	replacements = []string{
		"{}", "{reason: now, paused: true}", "{reason: compromised, deadline: 2m}", "{rollback: true}",
		"{trustDomain: mesh.example, share: 25, namespaces: [canary]}",
	}
)

func (s rootSource) named(name, port string) rootSource {
	fill := strings.NewReplacer("NAME", name, "PORT", port).Replace
	s.value, s.port = fill(s.value), fill(s.port)
	return s
}

func parseYAML(t *testing.T, text string) (c config) {
	check(t, yaml.Unmarshal([]byte(text), &c))
	return c
}

// pairValues returns the value `server` during a rotation, as docs/operate/rotation.md describes it.
func pairValues(t *testing.T, from, to rootSource, replacement string) string {
	replace := parseYAML(t, replacement)
	replace["root"] = strings.Repeat("5b", 20)
	replace["with"] = to.with
	c := config{"rotation": config{"replace": replace}}
	values := config{
		"config": c, "configFiles": config{"root.pem": "a\nb\n"},
		"extraVolumes":      []config{{"name": "extra", "secret": config{"secretName": "extra"}}},
		"extraVolumeMounts": []config{{"name": "extra", "mountPath": "/extra"}},
	}
	for _, s := range []rootSource{to, from} {
		switch previous := s == from && (from.key == to.key || from.key == "keys"); {
		case s.key == "issuer" && previous:
			values["previousCacertsSecret"] = s.value
		case s.key == "issuer":
			values["cacertsSecret"] = s.value
		case s.key != "" && previous:
			c["previous"] = config{s.key: parseYAML(t, s.value)}
		case s.key != "":
			c[s.key] = parseYAML(t, s.value)
		}
	}
	data, err := json.Marshal(values)
	check(t, err)
	return "--set-json=server=" + string(data)
}

// TestValuesForEveryPairOfSources renders the chart for a rotation between two sources, and loads the config as the
// servers and the hook do. The quick form has each source once on each side, and each kind with itself.
func TestValuesForEveryPairOfSources(t *testing.T) {
	names := slices.Sorted(maps.Keys(rootSources))
	for i, a := range names {
		for j, b := range names {
			if !process.Full() && j != (i+1)%len(names) && !(a == b && (a == "files" || a == "secrets")) {
				continue
			}
			t.Run(a+"/"+b, func(t *testing.T) {
				t.Parallel()
				from := rootSources[a].named("old", "7001")
				to := rootSources[b].named("new", "7002")
				manifests, err := tryRender(t, pairValues(t, from, to, replacements[(i+2*j)%len(replacements)]))
				check(t, err)
				all := split(t, manifests)
				checkPairConfig(t, all, from, to)
				checkAccess(t, manifests, from, "old")
				checkAccess(t, manifests, to, "new")
			})
		}
	}
}

func loadServerConfig(t *testing.T, all objects) *server.Settings {
	t.Helper()
	path := filepath.Join(t.TempDir(), "server.yaml")
	text := get[corev1.ConfigMap](t, all, "ConfigMap/chancery").Data["server.yaml"]
	check(t, os.WriteFile(path, []byte(text), 0o600))
	s, err := server.Load(path, extensions.Server())
	check(t, err)
	return s
}

// mountedAt returns the volume that a pod's first container has at a path, which the kubelet must keep current.
func mountedAt(t *testing.T, pod *corev1.Pod, path string) corev1.Volume {
	t.Helper()
	for _, m := range pod.Spec.Containers[0].VolumeMounts {
		for _, v := range pod.Spec.Volumes {
			if v.Name == m.Name && m.SubPath == "" && strings.HasPrefix(path+"/", m.MountPath+"/") {
				return v
			}
		}
	}
	t.Fatalf("%s has no volume for %s", pod.Name, path)
	return corev1.Volume{}
}

func checkPairConfig(t *testing.T, all objects, from, to rootSource) {
	s := loadServerConfig(t, all)
	pods := all.pods(t)
	var hook *corev1.Pod
	for key, pod := range pods {
		if strings.HasPrefix(key, "Job/chancery-prepare") {
			hook = pod
		}
	}
	groups := hook.Spec.Containers[0].Env[0].Value
	_, err := server.ParseSources([]byte(groups), extensions.Server())
	check(t, err)
	if file := get[corev1.ConfigMap](t, all, "ConfigMap/chancery").Data["root.pem"]; file != "a\nb\n" ||
		!strings.HasSuffix(s.Rotation.Replace.With, to.with) || !strings.Contains(groups, to.with) {
		t.Errorf("root.pem is %q, the replacement %+v, and the hook gets %s", file, s.Rotation.Replace, groups)
	}
	var secrets, want []string
	for _, issuer := range []*server.IssuerConfig{s.Issuer, s.Previous.Issuer} {
		for _, pod := range []*corev1.Pod{pods[servers], hook} {
			if issuer != nil {
				secrets = append(secrets, mountedAt(t, pod, issuer.CACerts).Secret.SecretName)
			}
		}
	}
	for _, source := range []rootSource{to, from} {
		if source.key == "issuer" {
			want = append(want, source.value, source.value)
		}
	}
	if !slices.Equal(secrets, want) {
		t.Errorf("the servers and the hook mount the Secrets %q, want %q", secrets, want)
	}
	for _, parent := range []*sources.ParentConfig{s.Parent, s.Previous.Parent} {
		if parent != nil && parent.Chancery != nil {
			token := mountedAt(t, pods[servers], parent.Chancery.TokenFile).Projected.Sources[0].ServiceAccountToken
			if token.Audience != "chancery" || token.Path != filepath.Base(parent.Chancery.TokenFile) {
				t.Errorf("the token for %s is %+v", parent.Chancery.TokenFile, token)
			}
		}
	}
}

// checkAccess checks the servers' permissions and egress for a source.
func checkAccess(t *testing.T, manifests string, s rootSource, namespace string) {
	inNamespace := slices.DeleteFunc(strings.Split(manifests, "\n---\n"), func(text string) bool {
		return !strings.Contains(text, "\n  namespace: \""+namespace+"\"\n")
	})
	if granted := split(t, strings.Join(inNamespace, "\n---\n")); s.role != "" {
		rule := get[rbacv1.Role](t, granted, "Role/"+s.role).Rules[0]
		binding := get[rbacv1.RoleBinding](t, granted, "RoleBinding/"+s.role)
		if rule.Resources[0] != s.rule || !slices.Equal(rule.Verbs, []string{"create", "get", "delete"}) ||
			binding.RoleRef.Name != s.role || binding.Subjects[0].Namespace+"/"+binding.Subjects[0].Name != "chancery/chancery" {
			t.Errorf("namespace %s has the rule %v and the binding %v", namespace, rule, binding)
		}
	} else if len(inNamespace) > 0 {
		t.Errorf("namespace %s needs no objects: %s", namespace, inNamespace)
	}
	all := split(t, manifests)
	if created := all["Namespace/"+namespace]; strings.Contains(created, "resource-policy: keep") != (s.rule == "secrets") {
		t.Errorf("namespace %s is %q", namespace, created)
	}
	ports := get[networkingv1.NetworkPolicy](t, all, "NetworkPolicy/chancery").Spec.Egress[0].Ports
	isPort := func(p networkingv1.NetworkPolicyPort) bool { return p.Port.String() == s.port }
	if s.port != "" && !slices.ContainsFunc(ports, isPort) {
		t.Errorf("the servers may not reach port %s", s.port)
	}
}

// Earlier guides selected cert-manager's layout in server.config.
func TestIssuerFollowsItsMount(t *testing.T) {
	const tls = "--set=server.config.issuer.cacerts=,server.config.issuer.tls=/etc/chancery/cacerts,"
	for values, want := range map[string]bool{
		"server.cacertsSecret=mine": true,
		"server.cacertsSecret=":     false,
		"server.extraVolumeMounts[0].name=own,server.extraVolumeMounts[0].mountPath=/etc/chancery/cacerts/": true,
	} {
		if issuer := loadServerConfig(t, render(t, tls+values)).Issuer; (issuer != nil) != want ||
			(want && issuer.TLS != "/etc/chancery/cacerts") {
			t.Errorf("%s: issuer is %+v", values, issuer)
		}
	}
}

func TestNoRoleForKeysBesideOtherSecrets(t *testing.T) {
	all := render(t, "--set=server.config.keys.secrets.inCluster=true,server.config.keys.secrets.namespace=chancery-state")
	if role := all["Role/chancery-server-keys"]; role != "" {
		t.Errorf("the servers may delete the state:\n%s", role)
	}
}
