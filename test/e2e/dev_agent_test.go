package e2e

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
)

func TestDevBannerWorksInOrder(t *testing.T) {
	t.Parallel()
	skipShort(t)
	dir := filepath.Join(SocketDir(t), "it's mine")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	lines := regexp.MustCompile(`(?m)^  (.+) # `).FindAllStringSubmatch(startDev(t, dir).Log(), -1)
	if len(lines) < 3 {
		t.Fatalf("the banner suggests only %q", lines)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute) // far less than an SVID's lifetime
	defer cancel()
	var roots []string
	for _, line := range lines[:len(lines)-1] {
		out, err := exec.CommandContext(ctx, "sh", "-c", "exec "+line[1]).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", line[1], err, out)
		}
		roots = append(roots, regexp.MustCompile(`(?m)^trusts .*`).FindAllString(string(out), -1)...)
	}
	if len(roots) != 2 || roots[0] == roots[1] {
		t.Errorf("the commands should show one root, and then another: %q", roots)
	}
	console := lines[len(lines)-1][1] + " --no-browser"
	StartProcess(t, ProcessConfig{Name: "ui", Path: "sh", Args: []string{"-c", console}}).WaitLog(t, waitTimeout, "http://")
}

func TestDevConfiguresAProxy(t *testing.T) {
	t.Parallel()
	envoy := Tool(t, "envoy")
	dir := SocketDir(t)
	startDev(t, dir)
	admin := process.FreeAddr(t)
	bootstrap := filepath.Join(dir, "envoy.json")
	MustRun(t, "proxy", "bootstrap", "--socket", filepath.Join(dir, "agent.sock"), "--pod-ip", "127.0.0.1",
		"--inbound", process.FreeAddr(t)+"=8080", "--ready", "off", "--envoy-admin", admin, "--out", bootstrap)
	proxy := StartProcess(t, ProcessConfig{
		Name: "envoy", Path: envoy, Args: []string{"-c", bootstrap, "--disable-hot-restart", "--concurrency", "1"},
	})
	proxy.WaitHTTP(t, waitTimeout, "http://"+admin+"/ready")
	certs, err := httpGet(http.DefaultClient, "http://"+admin+"/certs")
	if err != nil || !bytes.Contains(certs, []byte("spiffe://cluster.local/ns/dev/sa/")) {
		t.Errorf("Envoy lacks the user's SVID: %v\n%s", err, certs)
	}
}

func TestDevGivesEachUserAnIdentity(t *testing.T) {
	t.Parallel()
	skipShort(t)
	testenv.NeedRoot(t)
	dir := publicDir(t)
	binary, _ := installBinary(t, dir, "chancery", "")
	metrics := regexp.MustCompile(`http://\S+/metrics`).FindString(startDev(t, dir).Log())
	for uid, account := range map[uint32]string{0: "root", 54321: "uid-54321", 54322: "uid-54322"} {
		fetch := exec.Command(binary, "svid", "fetch", "-o", "json", "--socket", filepath.Join(dir, "agent.sock"))
		fetch.Dir = dir
		fetch.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
		out, _ := fetch.CombinedOutput() // an error is not JSON
		id := "spiffe://cluster.local/ns/dev/sa/" + account
		if got, err := readFetched(string(out)); err != nil || got.SVIDs[0].SPIFFEID != id {
			t.Fatalf("uid %d should get only %s: %v\n%s", uid, id, err, out)
		}
		series := fmt.Sprintf("chancery_agent_svid_expiry_seconds{certificate=%q", id)
		if page, err := httpGet(http.DefaultClient, metrics); err != nil || !bytes.Contains(page, []byte(series)) {
			t.Errorf("the metrics lack %s: %v", series, err)
		}
	}
}
