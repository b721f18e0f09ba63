package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
)

// TestSystemdUnits verifies the units, and runs their commands and configs under a private root, with the capabilities
// that the agent's unit leaves it. It installs and starts no unit.
func TestSystemdUnits(t *testing.T) {
	t.Parallel()
	testenv.NeedPrivileges(t)
	testenv.Program(t, "systemd-analyze")
	root := publicDir(t)
	listen := process.FreeAddr(t)
	binary, hash := installBinary(t, root, "chancery", "")
	relocate := strings.NewReplacer("/usr/local/bin/chancery", binary, "/etc/chancery/", root+"/",
		"/var/lib/", root+"/lib/", "/run/", root+"/run/", "0.0.0.0:8443", listen)
	install := func(name, more string) string {
		data, err := os.ReadFile(filepath.Join(repoRoot(t), "deploy/systemd", name))
		if err != nil {
			t.Fatal(err)
		}
		text := relocate.Replace(string(data)) + more
		writeFile(t, filepath.Join(root, name), text, 0o644)
		return text
	}
	setting := func(unit, key string) []string {
		return strings.Fields(regexp.MustCompile(`(?m)^` + key + `=(.*)$`).FindStringSubmatch(unit)[1])
	}
	start := func(name string) *Process {
		metrics := process.FreeAddr(t)
		install(name+".yaml", "metrics: "+metrics+"\n")
		file := "chancery-" + name + ".service"
		unit := install(file, "")
		verify := exec.Command("systemd-analyze", "verify", filepath.Join(root, file))
		if out, err := verify.CombinedOutput(); err != nil || strings.Contains(string(out), file) {
			t.Errorf("systemd-analyze verify %s: %v\n%s", file, err, out)
		}
		caps := "-all"
		for _, c := range setting(unit, "CapabilityBoundingSet") {
			caps += ",+" + strings.ToLower(strings.TrimPrefix(c, "CAP_"))
		}
		p := StartProcess(t, ProcessConfig{Name: name, Path: "setpriv",
			Args: append([]string{"--no-new-privs", "--bounding-set", caps}, setting(unit, "ExecStart")...)})
		p.WaitHTTP(t, waitTimeout, "http://"+metrics+"/readyz")
		return p
	}
	admin := func(args ...string) string { return MustRun(t, append(args, "-c", root+"/server.yaml")...) }

	install("server.yaml", "")
	if err := os.MkdirAll(root+"/lib/chancery", 0o700); err != nil { // as chancery.tmpfiles does
		t.Fatal(err)
	}
	admin("authority", "init")
	start("server")
	token := admin("join-token", "create", "--name", "vm1", "--server", listen)
	MustRun(t, "join", strings.TrimSpace(token), "--state-dir", root+"/lib/chancery-agent")
	admin("registration", "create", "--machine", "vm1", "--id", "/web",
		"--selector", "uid:61001", "--selector", "path:"+binary, "--selector", "sha256:"+hash)
	start("agent")
	if out := fetchAs(t, binary, 61001, root+"/run/chancery/agent.sock"); !strings.Contains(out, "example.org/web") {
		t.Errorf("another user's process got: %s", out)
	}
	if out := admin("machine", "evict", "vm1", "--revoke"); !regexp.MustCompile(`revoked: [1-9]`).MatchString(out) {
		t.Errorf("the shipped config cannot revoke a machine's certificates: %s", out)
	}
}
