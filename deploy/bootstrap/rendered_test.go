package bootstrap

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

func (r *release) render(values string) []byte {
	return must(exec.Command(process.Tool(r, "kubernetes/bin/helm"), "template", "chancery",
		filepath.Join(process.Root(r), "deploy/helm/chancery"), "-n", r.c.Namespace, "--kube-version", "1.34.0",
		"--set", values).Output())
}

func (r *release) kubectl(input []byte, args string) error {
	cmd := exec.Command(process.Tool(r, "kubernetes/bin/kubectl"),
		append(strings.Fields(args), "--kubeconfig", r.api.AdminKubeconfig, "--cache-dir", r.dir)...)
	cmd.Stdin = bytes.NewReader(input)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("kubectl %s: %w: %s", args, err, out)
	}
	return nil
}

// may reports whether the Job may do something, given as "VERB RESOURCE NAMESPACE/NAME".
func (r *release) may(request string) bool {
	words := strings.Fields(request)
	namespace, name, _ := strings.Cut(words[2], "/")
	return must(r.api.Client.AuthorizationV1().SubjectAccessReviews().Create(r.Context(),
		&authorizationv1.SubjectAccessReview{Spec: authorizationv1.SubjectAccessReviewSpec{
			User: "system:serviceaccount:chancery:chancery-prepare",
			ResourceAttributes: &authorizationv1.ResourceAttributes{
				Verb: words[0], Resource: words[1], Namespace: namespace, Name: name,
			},
		}}, metav1.CreateOptions{})).Status.Allowed
}

func (r *release) awaitPermissions(requests ...string) {
	for _, request := range requests {
		process.Eventually(r, process.Timeout, "the Job may "+request, func() error {
			if !r.may(request) {
				return errors.New("it may not")
			}
			return nil
		})
	}
}

// TestRenderedChart applies the output of `helm template` with kubectl. The test plays the controllers and the pods.
func TestRenderedChart(t *testing.T) {
	process.SkipShort(t)
	t.Parallel()
	const apply = "apply --validate=false -f -"
	api := must(apiserver.Launch(apiserver.Config{
		Dir: t.TempDir(), APIServer: process.Tool(t, "kube-apiserver"), Etcd: process.Tool(t, "etcd"),
		Args: []string{"--allow-privileged"},
	}))
	t.Cleanup(api.Stop)
	r := emptyRelease(t, api, "chancery")
	core := r.api.Client.CoreV1()
	first := r.render("image=chancery:1")
	r.check(r.kubectl(nil, "create namespace chancery"))
	r.check(r.kubectl(first, apply))
	r.check(r.kubectl([]byte(`{"apiVersion": "v1", "kind": "PersistentVolumeClaim",
		"metadata": {"name": "data-chancery-0", "namespace": "chancery"},
		"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}`), apply))
	r.awaitPermissions("create secrets chancery", "create secrets chancery-state", "get namespaces /chancery-state")

	t.Log("the StatefulSet's new claim is no earlier CA")
	r.check(r.prepare(""))
	key := must(core.Secrets("chancery").Get(t.Context(), names.KeySecret, metav1.GetOptions{})).Data[keyField]
	r.check(os.WriteFile(filepath.Join(r.dir, keyField), key, 0o600))
	r.start(names.FirstServer)
	root := must(r.document().Active(r.c.Domain, document.KindRoot)).ID

	t.Log("it applies again, and with a new image")
	r.check(r.kubectl(first, apply))
	r.check(r.kubectl(r.render("image=chancery:2"), apply))
	r.check(r.prepare(""))
	r.expect(root, 0, names.FirstServer)
	if n := len(must(r.api.Client.BatchV1().Jobs("chancery").List(t.Context(), metav1.ListOptions{})).Items); n != 2 {
		t.Errorf("there are %d Jobs, want one for each image", n)
	}
	if bytes.Contains(first, []byte("\nkind: Pod\n")) {
		t.Error("the rendered chart has the pod of helm test")
	}
	for _, request := range []string{
		"create secrets kube-system", "create namespaces /", "get secrets default/" + names.KeySecret,
		"patch secrets default/chancery-state", "get secrets chancery/other",
	} {
		if r.may(request) {
			t.Errorf("the Job may still %s", request)
		}
	}

	t.Log("kubectl does not delete the CA")
	process.Eventually(t, process.Timeout, "the admission policy is in effect", func() error {
		if core.Namespaces().Delete(t.Context(), "chancery", metav1.DeleteOptions{DryRun: []string{"All"}}) == nil {
			return errors.New("the namespace with the sealing key can be deleted")
		}
		return nil
	})
	err := r.kubectl(first, "delete --dry-run=server -f -")
	r.fails(err, `"chancery-state" is forbidden`)
	r.fails(err, `"chancery-backups" is forbidden`)
	r.check(r.kubectl(first, "delete --dry-run=server -f - -l !chancery.dev/keep"))
	r.check(r.kubectl(nil, "delete --dry-run=server namespace kube-node-lease"))

	t.Log("a lost state is not replaced: its status records, the claim's age and the volume each show the earlier CA")
	r.loseState()
	records := must(core.Secrets("chancery-state").Get(t.Context(), "chancery-state-notes", metav1.GetOptions{}))
	records.Data = map[string][]byte{names.FirstServer: []byte("record")}
	must(core.Secrets("chancery-state").Update(t.Context(), records, metav1.UpdateOptions{}))
	r.fails(r.prepare(""), "data-chancery-0 shows that there was one")

	claim := must(core.PersistentVolumeClaims("chancery").Get(t.Context(), "data-chancery-0", metav1.GetOptions{}))
	time.Sleep(time.Until(claim.CreationTimestamp.Add(time.Second))) // timestamps count seconds
	r.check(r.kubectl(nil, "create namespace elsewhere"))
	moved := r.c
	moved.State.Namespace = "elsewhere"
	r.fails(Prepare(t.Context(), moved, io.Discard), "data-chancery-0 shows that there was one")

	r.check(must(connect(r.c.State)).createState(t.Context()))
	r.fails(Init(t.Context(), r.settings(names.FirstServer), nil, io.Discard), "this server has seen")
}
