package cluster

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

func TestBackupValues(t *testing.T) {
	for _, c := range []struct{ values, with, lacks string }{
		{"backup.enabled=true", "--keep=48", "--restore-from"},
		{"backup.enabled=false,restoreFrom=mine", "--restore-from=mine", "kind: CronJob"},
		{"backup.namespace=safe,backup.createNamespace=false", "--backup-namespace=safe", `name: "safe"`},
		{"backup.namespace=ca", "backup.namespace must differ", "kind: CronJob"},
		{"backup.keep=0", "minimum", "kind: CronJob"},
	} {
		out, _ := exec.CommandContext(t.Context(), process.Tool(t, "kubernetes/bin/helm"), "template", "chancery",
			filepath.Join(process.Root(t), "deploy/helm/chancery"), "-n", "ca", "--kube-version", "1.34.0",
			"--set", "image=chancery,"+c.values).CombinedOutput()
		if !strings.Contains(string(out), c.with) || strings.Contains(string(out), c.lacks) {
			t.Errorf("%s: want %q without %q, got:\n%.2000s", c.values, c.with, c.lacks, out)
		}
	}
}
