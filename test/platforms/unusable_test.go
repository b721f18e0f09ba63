package platforms

import (
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store/kubestore"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

// configs returns what a restarted pod would read.
func (h *hooked) configs() (all string) {
	for _, at := range [][2]string{{"chancery", "chancery"}, {"chancery-agents", "chancery-agent"}} {
		m, err := h.Client.CoreV1().ConfigMaps(at[0]).Get(h.Context(), at[1], metav1.GetOptions{})
		check(h.T, err)
		all += fmt.Sprint(m.Data)
	}
	return all
}

// testUnusableRelease needs a release with the mesh as revision 2. No server runs.
func testUnusableRelease(h *hooked) {
	const typo = withMesh + ",server.config.profile.defaultTtl=12h,agent.config.logLevel=debug"
	before := h.configs()
	h.refuses(typo, "profile.defaultTtl", "logLevel")
	if h.configs() != before {
		h.Error("a refused upgrade has changed a config")
	}
	if process.Full() {
		h.succeeds(typo + " --no-hooks")
		h.succeeds(withMesh)
		if h.configs() != before {
			h.Error("a valid config has not replaced the broken one")
		}
		h.forgetRollback(h.refuses("rollback chancery", "profile.defaultTtl"))
	}

	state := kubestore.Config{Kubeconfig: h.AdminKubeconfig, Namespace: "chancery-state"}
	st, err := kubestore.Create(h.Context(), state, nil)
	check(h.T, err)
	defer st.Close()
	ofFormat := func(n int) []byte { return fmt.Appendf(nil, `{"document": {"format": %d}}`, n) }
	check(h.T, st.Create(h.Context(), 1, ofFormat(document.NewestFormat+1)))
	h.forgetRollback(h.refuses("rollback chancery 2", fmt.Sprint("the state has format ", document.NewestFormat+1)))
	check(h.T, st.Replace(h.Context(), 1, 2, ofFormat(document.NewestFormat)))
	if process.Full() {
		h.succeeds("rollback chancery 2")
	}
}

// Argo CD applies the configs only after this Job, which must not be retried.
func TestRenderedJobFailsAtOnce(t *testing.T) {
	binary, err := parts.Binary(t.Context(), t.TempDir())
	check(t, err)
	for _, values := range []string{"", ",server.enabled=false,remoteServers.addresses={ca.example:8443}"} {
		all := render(t, "--set=agent.config.logLevel=debug"+values)
		var job batchv1.Job
		for key := range all {
			if strings.HasPrefix(key, "Job/") {
				job = get[batchv1.Job](t, all, key)
			}
		}
		c := job.Spec.Template.Spec.Containers[0]
		cmd := exec.Command(binary, c.Args...)
		for _, e := range c.Env {
			cmd.Env = append(cmd.Env, e.Name+"="+e.Value)
		}
		out, err := cmd.CombinedOutput()
		exit, failed := errors.AsType[*exec.ExitError](err)
		final := int(job.Spec.PodFailurePolicy.Rules[0].OnExitCodes.Values[0])
		if !failed || exit.ExitCode() != final || !strings.Contains(string(out), "logLevel") {
			t.Errorf("%s: %v: %s", job.Name, err, out)
		}
	}
}
