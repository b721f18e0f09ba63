package installation

import (
	"path/filepath"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// Helm returns a command of the pinned Helm.
func Helm(t testing.TB, args ...string) process.Command {
	t.Helper()
	return process.NewCommand(t, process.Tool(t, "kubernetes/bin/helm"), args...)
}

// Chart returns the directory of this tree's chart.
func Chart(t testing.TB) string {
	t.Helper()
	return filepath.Join(process.Root(t), "deploy/helm/chancery")
}

// HelmTemplate returns the command that renders the release "chancery" for a namespace, with more flags.
func HelmTemplate(t testing.TB, namespace string, flags ...string) process.Command {
	t.Helper()
	return Helm(t, append([]string{
		"template", "chancery", Chart(t), "-n", namespace, "--kube-version", "1.34.0", "--set", "image=chancery",
	}, flags...)...)
}
