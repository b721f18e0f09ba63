package e2e

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
)

// awaitOutput repeats an admin command until it prints all of the texts, and returns its output.
func (a *machineAgent) awaitOutput(t *testing.T, command string, texts ...string) (out string) {
	t.Helper()
	Eventually(t, waitTimeout, command+" shows "+strings.Join(texts, " and "), func() error {
		out = a.admin(t, strings.Fields(command)...)
		for _, text := range texts {
			if !strings.Contains(out, text) {
				wait(t.Context(), 500*time.Millisecond) // each poll starts a process
				return errors.New(out)
			}
		}
		return nil
	})
	return out
}

// stopWithExportedKey stops a machine's agent after a process has written its SVID to disk.
func (a *machineAgent) stopWithExportedKey(t *testing.T) {
	t.Helper()
	MustRun(t, "svid", "fetch", "--socket", a.socket, "--write", filepath.Join(a.dir, "tls"))
	if err := a.Stop(t, waitTimeout); err != nil {
		t.Fatal(err)
	}
}

// TestCompromiseAfterACrashAndAnEviction uses the default lifetimes, so a gate that waits for an expiry times out.
func TestCompromiseAfterACrashAndAnEviction(t *testing.T) {
	t.Parallel()
	s := startMachineServer(t, serverYAML{})
	kept := joinMachineAgent(t, s, "kept")
	evicted := joinMachineAgent(t, s, "evicted")
	evicted.stopWithExportedKey(t)
	s.Kill()
	s.Start(t)
	s.WaitReady(t)
	kept.admin(t, "machine", "evict", "evicted")

	before := kept.admin(t, "authority", "show", "-o", "pem")
	kept.admin(t, "rotate", "start", "--root", "--reason", "compromised")
	if out := kept.awaitOutput(t, "rotate status", ": done at"); strings.Contains(out, "overridden") {
		t.Error(out)
	}
	if strings.Contains(kept.admin(t, "authority", "show", "-o", "pem"), before) {
		t.Error("the stolen root is still trusted")
	}
}

func TestCompromiseDeadline(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{"at the start": {"--deadline", "5s"}, "set later": nil} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startMachineServer(t, serverYAML{})
			away := joinMachineAgent(t, s, "away")
			away.stopWithExportedKey(t)
			before := away.admin(t, "authority", "show", "-o", "pem")
			away.admin(t, append([]string{"rotate", "start", "--root", "--reason", "compromised"}, flags...)...)
			if flags == nil {
				away.awaitOutput(t, "rotate status", "- machine away", "STAYS TRUSTED for up to", "rotate deadline")
				away.awaitOutput(t, "rotate override --dry-run", "- machine away", "Nothing has been changed")
				if out, _, _ := Run(t, "", "status", "-c", s.Config); !strings.Contains(out, "stays trusted for up to") {
					t.Errorf("status printed:\n%s", out)
				}
				away.admin(t, "rotate", "deadline", "1s")
			}
			away.awaitOutput(t, "rotate status", ": done at", "proceeded without: machine away")
			if strings.Contains(away.admin(t, "authority", "show", "-o", "pem"), before) {
				t.Fatal("the stolen root is still trusted")
			}
			Eventually(t, waitTimeout, "the audit log names the machine", func() error {
				data, err := os.ReadFile(filepath.Join(s.Dir, "audit.jsonl"))
				if err == nil && !strings.Contains(string(data), "left phase distribute without: machine away") {
					err = errors.New("no such record")
				}
				return err
			})

			// The machine has nothing left to lose, so the next rotation does not wait for it, nor later for its file.
			rotateAgain := func() {
				var started struct{ Rotation struct{ ID string } }
				out := away.admin(t, "rotate", "start", "--root", "--reason", "compromised", "-o", "json")
				if err := json.Unmarshal([]byte(out), &started); err != nil {
					t.Fatal(err)
				}
				away.awaitOutput(t, "rotate status", "No rotation is in progress.\nRotation "+started.Rotation.ID)
			}
			if flags == nil {
				rotateAgain()
				away.start(t)
			} else {
				away.start(t)
				rotateAgain()
			}
			Eventually(t, waitTimeout, "the machine has an SVID under the new root only", func() error {
				got, err := workloadapi.FetchX509Context(t.Context(), workloadapi.WithAddr("unix://"+away.socket))
				if err != nil {
					return err
				}
				roots := got.Bundles.Bundles()[0].X509Authorities()
				if len(roots) != 1 || isIn(before, roots[0]) {
					return errors.New("it trusts the stolen root")
				}
				_, _, err = x509svid.Verify(got.DefaultSVID().Certificates, got.Bundles)
				return err
			})
		})
	}
}

func isIn(roots string, root *x509.Certificate) bool {
	return strings.Contains(roots, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Raw})))
}
