package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPluginSuggestions(t *testing.T) {
	suggest := suggester(newRoot())
	for text, want := range map[string]string{
		"Follow it with `chancery rotate status -w`.":  "Follow it with `kubectl chancery rotate status -w`.",
		"  chancery status\n  chancery doctor":         "  kubectl chancery status\n  kubectl chancery doctor",
		"To enable them, add `jwt: {}` to its config.": "To enable them, set jwt.enabled=true in the chart.",
		"kubectl chancery status":                      "",
		"chancery agent --join TOKEN":                  "",
		"namespace chancery has no pods":               "",
		"/usr/bin/chancery status":                     "",
	} {
		if want == "" {
			want = text
		}
		if got := suggest(text); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestPluginLeavesTheClusterToPreflight(t *testing.T) {
	root := newRoot()
	file := filepath.Join(t.TempDir(), "missing")
	asPlugin(root, io.Discard)
	root.SetArgs([]string{"--context", "a", "preflight", "--kubeconfig", file})
	if err := root.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), file) {
		t.Errorf("got %v, want an error about %s", err, file)
	}
}

func TestFindingsNameNoSystemdUnitInACluster(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/findings.md") // generated from the catalogue
	if got := suggester(newRoot())(string(page)); err != nil || strings.Contains(got, "systemctl") || strings.Contains(got, ".timer") {
		t.Errorf("a remedy is only for hosts; add it to chartRemedies (%v)", err)
	}
}
