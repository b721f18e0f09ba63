package server

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"sigs.k8s.io/yaml"
)

// manifest reads the first object of a file in deploy/kubernetes.
func manifest(t *testing.T, name string, into any) {
	t.Helper()
	data, err := os.ReadFile(filepath.Join("../deploy/kubernetes", name))
	if err != nil {
		t.Fatal(err)
	}
	first, _, _ := bytes.Cut(data, []byte("\n---\n"))
	if err := yaml.Unmarshal(first, into); err != nil {
		t.Fatal(err)
	}
}

// TestDeployedConfig checks that the config in deploy/kubernetes is valid, that its drain delay lets Services remove a
// stopping server (Istio's agents do not fail over), and that the pod's grace period covers the drain and the shutdown.
func TestDeployedConfig(t *testing.T) {
	var config struct{ Data map[string]string }
	manifest(t, "config.yaml", &config)
	s, err := parseConfig([]byte(config.Data["server.yaml"]), "/etc/chancery/config/server.yaml", nil)
	if err != nil {
		t.Fatal(err)
	}
	var set struct {
		Spec struct {
			Template struct {
				Spec struct {
					TerminationGracePeriodSeconds int
				}
			}
		}
	}
	manifest(t, "server.yaml", &set)
	pod := set.Spec.Template.Spec
	grace := time.Duration(pod.TerminationGracePeriodSeconds) * time.Second
	delay := s.connections.DrainDelay
	if delay < 5*time.Second {
		t.Errorf("connections.drainDelay is %s: Services send callers to a server for some seconds after it was told to stop", delay)
	}
	const rest = 30 * time.Second // to finish calls in flight, and release the lease, store, logs and keys
	if grace < delay+rest {
		t.Errorf("a pod has %s to stop; the drain alone takes %s", grace, delay)
	}
}
