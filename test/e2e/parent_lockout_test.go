package e2e

import (
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// A server without an issuer tells systemd why. Its retries until then do not lock the role in a real OpenBao.
func TestServerOutwaitsARefusedSecretID(t *testing.T) {
	if !process.Full() {
		t.Skip("takes most of a minute; set CHANCERY_FULL=1")
	}
	t.Parallel()
	root := authority(t, "e2e root", p256(t), nil)
	bao := startOpenBao(t, authority(t, "e2e openbao", p256(t), root), root)
	vault := bao.appRole(t)
	vault["address"] = bao.address
	vault["roots"] = bao.roots
	secret := vault["appRole"].(map[string]any)["secretIdFile"].(string)
	writeFile(t, secret, "expired", 0o600)
	dir := t.TempDir()
	writeFile(t, dir+"/root.pem", certsPEM(root), 0o600)
	s := NewServer(t, serverYAML{Parent: map[string]any{"vault": vault}}, "--root", dir+"/root.pem")
	systemd, err := net.ListenPacket("unixgram", dir+"/notify")
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	StartProcess(t, ProcessConfig{
		Name: "server", Path: ChanceryBinary(t), Args: []string{"server", "-c", s.Config}, Dir: s.Dir,
		Env: append(os.Environ(), "NOTIFY_SOCKET="+dir+"/notify"),
	})
	systemd.SetDeadline(time.Now().Add(3 * time.Minute))
	next := func() string {
		message := make([]byte, 4096)
		n, _, err := systemd.ReadFrom(message)
		if err != nil {
			t.Fatal(err)
		}
		return string(message[:n])
	}
	if got := next(); !strings.HasPrefix(got, "READY=1\nSTATUS=not ready") || !strings.Contains(got, "lockout") {
		t.Errorf("systemd got %q", got)
	}
	writeFile(t, secret, "s3cret", 0o600)
	for got := ""; got != "READY=1\nSTATUS="; {
		got = next()
	}
}
