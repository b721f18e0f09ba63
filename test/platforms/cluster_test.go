package platforms

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
)

const (
	timeout = process.Timeout
	chart   = "../../deploy/helm/chancery"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// objects holds YAML documents by KIND/NAME.
type objects map[string]string

func split(t *testing.T, manifests string) objects {
	t.Helper()
	all := objects{}
	for text := range strings.SplitSeq(manifests, "\n---\n") {
		var o metav1.PartialObjectMetadata
		check(t, yaml.Unmarshal([]byte(text), &o))
		key := o.Kind + "/" + o.Name
		if o.Kind == "Role" && all[key] != "" { // of the same name in another namespace
			key += "/" + o.Namespace
		}
		all[key] = text
	}
	return all
}

func readObjects(t *testing.T, path string) objects {
	t.Helper()
	data, err := os.ReadFile(path)
	check(t, err)
	return split(t, string(data))
}

func get[T any](t *testing.T, all objects, key string) (object T) {
	t.Helper()
	if all[key] == "" {
		t.Fatalf("there is no %s", key)
	}
	check(t, yaml.UnmarshalStrict([]byte(all[key]), &object))
	return object
}

// pods returns a pod for each object that makes pods, by that object's key.
func (all objects) pods(t *testing.T) map[string]*corev1.Pod {
	t.Helper()
	pods := map[string]*corev1.Pod{}
	for key := range all {
		var owner metav1.ObjectMeta
		var pod corev1.PodTemplateSpec
		switch kind, _, _ := strings.Cut(key, "/"); kind {
		case "StatefulSet":
			o := get[appsv1.StatefulSet](t, all, key)
			owner = o.ObjectMeta
			pod = o.Spec.Template
			pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: o.Spec.VolumeClaimTemplates[0].Name})
		case "DaemonSet":
			o := get[appsv1.DaemonSet](t, all, key)
			owner = o.ObjectMeta
			pod = o.Spec.Template
		case "CronJob":
			o := get[batchv1.CronJob](t, all, key)
			owner = o.ObjectMeta
			pod = o.Spec.JobTemplate.Spec.Template
		case "Job":
			o := get[batchv1.Job](t, all, key)
			owner = o.ObjectMeta
			pod = o.Spec.Template
		case "Pod":
			o := get[corev1.Pod](t, all, key)
			owner = o.ObjectMeta
			pod = corev1.PodTemplateSpec{ObjectMeta: o.ObjectMeta, Spec: o.Spec}
		default:
			continue
		}
		pod.Name = owner.Name
		pod.Namespace = owner.Namespace
		pods[key] = &corev1.Pod{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec}
	}
	return pods
}

// releaseCluster is an API server with one release, which each test upgrades to its own values.
type releaseCluster struct{ installation.Cluster }

func newReleaseCluster(t *testing.T) *releaseCluster {
	admission, err := filepath.Abs("testdata/admission.yaml")
	check(t, err)
	api, err := apiserver.Launch(apiserver.Config{
		Dir: t.TempDir(), APIServer: process.Tool(t, "kube-apiserver"), Etcd: process.Tool(t, "etcd"),
		Args: []string{
			"--admission-control-config-file=" + admission, "--allow-privileged",
			"--disable-admission-plugins=ServiceAccount", // no controller creates default accounts
		},
	})
	check(t, err)
	t.Cleanup(api.Stop)
	k := &releaseCluster{installation.Cluster{Installation: installation.New(t), Server: api}}
	k.applyFile(t, "testdata/cluster.yaml")
	return k
}

func (k *releaseCluster) applyFile(t *testing.T, path string) {
	t.Helper()
	k.Kubectl(t, "apply", "--server-side", "--validate=false", "-f", path).Must()
}

// tryUpgrade installs or upgrades the release without running hooks, and returns its objects, including the hooks.
func (k *releaseCluster) tryUpgrade(t *testing.T, chart string, args ...string) (objects, error) {
	out, err := installation.Helm(t, append([]string{
		"upgrade", "--install", "chancery", chart, "-n", "chancery", "--no-hooks", "--disable-openapi-validation",
		"--kubeconfig", k.AdminKubeconfig, "--qps=1000", "--burst-limit=1000", "-o", "json", "--set", "image=chancery",
	}, args...)...).Output()
	if err != nil {
		return nil, err
	}
	var release struct {
		Manifest string
		Hooks    []struct{ Manifest string }
	}
	check(t, yaml.Unmarshal([]byte(out), &release))
	for _, hook := range release.Hooks {
		release.Manifest += "\n---\n" + hook.Manifest
	}
	return split(t, release.Manifest), nil
}

func (k *releaseCluster) upgrade(t *testing.T, chart string, args ...string) objects {
	t.Helper()
	all, err := k.tryUpgrade(t, chart, args...)
	check(t, err)
	return all
}

// await waits until a platform admits a pod, or denies it with this text. Admission reads from caches, which lag.
func (k *releaseCluster) await(t *testing.T, platform string, pod *corev1.Pod, denial string) {
	t.Helper()
	pod = pod.DeepCopy()
	pod.Labels = labels.Merge(pod.Labels, labels.Set{"platform": platform})
	pod.Spec.ServiceAccountName = cmp.Or(pod.Spec.ServiceAccountName, "default") // as the disabled plugin would
	what := fmt.Sprintf("%s answers %s/%s with the denial %q", platform, pod.Namespace, pod.Name, denial)
	process.Eventually(t, timeout, what, func() error {
		_, err := k.Client.CoreV1().Pods(pod.Namespace).Create(t.Context(), pod,
			metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		switch {
		case denial != "" && err == nil:
			return errors.New("it is admitted")
		case denial != "" && strings.Contains(err.Error(), denial):
			return nil
		}
		return err
	})
}

// admitsAll checks every pod of a release.
func (k *releaseCluster) admitsAll(t *testing.T, platform string, all objects) {
	t.Helper()
	for _, pod := range all.pods(t) {
		k.await(t, platform, pod, "")
	}
}
