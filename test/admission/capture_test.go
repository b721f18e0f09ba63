package admission

import (
	"strings"
	"testing"
)

// The DaemonSet installs rules whenever injection is on, because running pods may have been injected in either mode.
func TestCaptureValues(t *testing.T) {
	for values, want := range map[string]string{
		"mesh.enabled=true":                              "capture: node,captureInstaller,--capture-socket",
		"mesh.enabled=true,mesh.injection.capture=pod":   "capture: pod,captureInstaller,--capture-socket",
		"mesh.enabled=true,mesh.injection.capture=null":  "captureInstaller,--capture-socket",
		"mesh.enabled=true,mesh.injection.enabled=false": "",
	} {
		manifests := render(t, values)
		var got []string
		for _, text := range []string{"capture: node", "capture: pod", "captureInstaller", "--capture-socket"} {
			if strings.Contains(manifests, text) {
				got = append(got, text)
			}
		}
		if strings.Join(got, ",") != want {
			t.Errorf("%s: the manifests have %q, want %q", values, got, want)
		}
	}
}
