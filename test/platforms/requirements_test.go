package platforms

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
)

// These tests compare the page "Requirements and privileges" with the rendered chart, in both directions.

const everyFeature = "--values=testdata/every-feature.yaml"

var codeSpan = regexp.MustCompile("`([^`]+)`")

func readText(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	check(t, err)
	return string(data)
}

// requirementRows returns the cells of each table row in a section of the page. Every row must fill its last cell.
func requirementRows(t *testing.T, heading string) (rows [][]string) {
	t.Helper()
	_, section, _ := strings.Cut(readText(t, "../../docs/start/requirements.md"), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for line := range strings.Lines(section) {
		if strings.HasPrefix(line, "| ---") {
			rows = rows[:len(rows)-1] // the header
		} else if strings.HasPrefix(line, "|") {
			cells := strings.Split(strings.TrimSpace(line), "|")
			cells = cells[1 : len(cells)-1]
			for i := range cells {
				cells[i] = strings.TrimSpace(cells[i])
			}
			if cells[len(cells)-1] == "" {
				t.Errorf("the last cell is empty in %s", line)
			}
			rows = append(rows, cells)
		}
	}
	if len(rows) == 0 {
		t.Fatalf("the page has no table under %q", heading)
	}
	return rows
}

func codeIn(cell string) (words []string) {
	for _, m := range codeSpan.FindAllStringSubmatch(cell, -1) {
		words = append(words, m[1])
	}
	return words
}

func expectSame(t *testing.T, page, chart map[string]bool) {
	t.Helper()
	for _, item := range slices.Sorted(maps.Keys(chart)) {
		if !page[item] {
			t.Errorf("only in the chart: %s", item)
		}
	}
	for _, item := range slices.Sorted(maps.Keys(page)) {
		if !chart[item] {
			t.Errorf("only on the page: %s", item)
		}
	}
}

// permissions is a set of texts such as "Role chancery-server may get named secrets".
type permissions map[string]bool

func (p permissions) add(kind, role string, verbs, resources []string, named bool) {
	for _, verb := range verbs {
		for _, resource := range resources {
			if strings.HasSuffix(resource, "/status") {
				resource = "*/status"
			}
			if named {
				resource = "named " + resource
			}
			p[fmt.Sprintf("%s %s may %s %s", kind, role, verb, resource)] = true
		}
	}
}

func (p permissions) addRoles(t *testing.T, all objects) {
	for key := range all {
		if kind, _, _ := strings.Cut(key, "/"); kind == "Role" || kind == "ClusterRole" {
			role := get[rbacv1.ClusterRole](t, all, key)
			for _, rule := range role.Rules {
				p.add(kind, role.Name, rule.Verbs, slices.Concat(rule.Resources, rule.NonResourceURLs), rule.ResourceNames != nil)
			}
		}
	}
}

func TestThePageListsEveryPermission(t *testing.T) {
	page := permissions{}
	var roles string
	for _, row := range requirementRows(t, "Permissions in the cluster") {
		if row[0] != "" {
			roles = row[0]
		}
		kind, _, _ := strings.Cut(roles, " ")
		for _, role := range codeIn(roles) {
			page.add(kind, role, strings.Split(row[1], ", "), codeIn(row[2]), strings.HasPrefix(row[2], "named "))
		}
	}

	granted := permissions{}
	granted.addRoles(t, render(t, everyFeature))
	// The hooks of a first Helm install appear only if Helm can reach a cluster.
	granted.addRoles(t, newReleaseCluster(t).upgrade(t, chart, everyFeature, "--dry-run=server"))
	// The page says in a sentence that this install gives the Job its Role's permissions in all namespaces.
	maps.DeleteFunc(granted, func(text string, _ bool) bool {
		asRole, isJob := strings.CutPrefix(text, "ClusterRole chancery-prepare ")
		return isJob && !page[text] && page["Role chancery-prepare "+asRole]
	})
	expectSame(t, page, granted)
}

// nodeAccess returns the privileges of a pod on its node, as the page spells them.
func nodeAccess(pod corev1.PodSpec) map[string]bool {
	access := map[string]bool{"hostPID": pod.HostPID, "hostIPC": pod.HostIPC, "hostNetwork": pod.HostNetwork}
	isRoot := func(user *int64) bool { return user != nil && *user == 0 }
	access["runAsUser: 0"] = pod.SecurityContext != nil && isRoot(pod.SecurityContext.RunAsUser)
	for _, v := range pod.Volumes {
		if v.HostPath != nil {
			access[v.HostPath.Path] = true
		}
	}
	for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
		security := c.SecurityContext
		access["privileged: "+c.Name] = security.Privileged != nil && *security.Privileged
		access["runAsUser: 0"] = access["runAsUser: 0"] || isRoot(security.RunAsUser)
		if security.Capabilities != nil {
			for _, capability := range security.Capabilities.Add {
				access[string(capability)] = true
			}
		}
		for _, mount := range c.VolumeMounts {
			if mount.MountPropagation != nil {
				access["mountPropagation: "+string(*mount.MountPropagation)] = true
			}
		}
		for _, port := range c.Ports {
			access["hostPort"] = access["hostPort"] || port.HostPort != 0
		}
	}
	maps.DeleteFunc(access, func(_ string, has bool) bool { return !has })
	return access
}

func TestThePageListsAllAccessToNodes(t *testing.T) {
	const agents = "DaemonSet/chancery-agent"
	page := map[string]bool{}
	for _, row := range requirementRows(t, "Access to the nodes") {
		page[codeIn(row[0])[0]] = true
	}
	pods := render(t, everyFeature).pods(t)
	expectSame(t, page, nodeAccess(pods[agents].Spec))

	delete(pods, agents)
	maps.Copy(pods, render(t, "-f", chart+"/values-autopilot.yaml").pods(t))
	for key, pod := range pods {
		if access := nodeAccess(pod.Spec); len(access) > 0 {
			t.Errorf("%s has access to its node: %v", key, access)
		}
	}
}

func TestThePageListsEveryPortOfTheChart(t *testing.T) {
	var page []string
	for _, row := range requirementRows(t, "Ports") {
		page = append(page, strings.Split(row[1], ", ")...)
	}
	for key, pod := range render(t, everyFeature).pods(t) {
		for _, c := range pod.Spec.Containers {
			for _, port := range c.Ports {
				if !slices.Contains(page, fmt.Sprint(port.ContainerPort)) {
					t.Errorf("the page lacks port %d of %s", port.ContainerPort, key)
				}
			}
		}
	}
}

func TestThePageNamesTheVersionsOfTheChartAndTheTools(t *testing.T) {
	const tools = "../tools/install.sh"
	rows := map[string]string{}
	for _, row := range requirementRows(t, "Supported versions") {
		name, _, _ := strings.Cut(row[0], ",")
		rows[name] = strings.Join(row, " ")
	}
	for _, pin := range []struct{ component, file, pattern string }{
		{"Kubernetes", chart + "/Chart.yaml", `kubeVersion: "?>=(\d+\.\d+)`},
		{"Kubernetes", tools, `kubernetes-\{server,node,client\}=([\d.]+)`},
		{"Helm", tools, `HELM_PACKAGE=kubernetes-helm=([\d.]+)`},
		{"Helm", tools, `HELM3_PACKAGE=kubernetes-helm=([\d.]+)`},
		{"Envoy", tools, `ENVOY_VERSION=([\d.]+)`},
		{"Envoy", tools, `ENVOY_OLDEST_VERSION=([\d.]+)`},
		{"Istio", "../tools/istio/go.mod", `istio.io/istio v([\d.]+)`},
		{"SPIRE", "../tools/spire/go.mod", `spiffe/spire v([\d.]+)`},
		{"PostgreSQL", tools, `OLDEST_PACKAGE=postgresql=([\d.]+)`},
	} {
		m := regexp.MustCompile(pin.pattern).FindStringSubmatch(readText(t, pin.file))
		if m == nil {
			t.Errorf("%s has no version of %s", pin.file, pin.component)
		} else if !strings.Contains(rows[pin.component], m[1]) {
			t.Errorf("the row of %s lacks %s, which %s has", pin.component, m[1], pin.file)
		}
	}
}
