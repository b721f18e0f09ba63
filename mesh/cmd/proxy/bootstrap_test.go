package proxy

import (
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestBootstrapFlags(t *testing.T) {
	for args, want := range map[string]string{
		"":                                      `"/run/agent.sock"`,
		"--pod-ip 10.0.0.1,fd00::1":             `[\"10.0.0.1\",\"fd00::1\"]`,
		"--inbound 8443=8080/tcp":               `0.0.0.0:8443`,
		"--inbound 10.0.0.1:80=80":              `10.0.0.1:80`,
		"--outbound :5432=shop/db:5432":         `127.0.0.1:5432`,
		"--outbound [::1]:80=shop/db:80":        `[::1]:80`,
		"--pod-ip web":                          "error: not an IP address",
		"--inbound 8080":                        "error: expected [IP:]PORT=APP_PORT",
		"--inbound 80=80":                       "error: the proxy itself listens on the application's address",
		"--inbound 80=81 --envoy-admin 81":      "error: the proxy itself listens on the application's address",
		"--inbound 80=70000":                    "error: invalid port",
		"--inbound 80=81/udp":                   "error: unknown protocol",
		"--inbound 80=81 --outbound 80=a/b:1":   "error: two listeners use",
		"--outbound 80=db:80":                   "error: expected [IP:]PORT=NAMESPACE/NAME:PORT",
		"--outbound localhost:80=a/b:80":        "error: invalid address",
		"--metrics":                             `\"metrics\":true`,
		"--metrics --ready off":                 "error: --metrics needs",
		"--metrics --envoy-admin off":           "error: --metrics needs",
		"--https-cert-dir none":                 "error: it needs --out",
		"--https-cert-dir none --out none/x":    "error: none/tls.crt",
		"--ready 15006":                         "error: two listeners use",
		"--socket /" + strings.Repeat("x", 200): "error: the limit is 107",
	} {
		var out strings.Builder
		cmd := bootstrapCommand("/run/agent.sock")
		cmd.SetArgs(append([]string{}, strings.Fields(args)...))
		cmd.SetOut(&out)
		cmd.SetErr(io.Discard)
		err := cmd.Execute()
		if message, fails := strings.CutPrefix(want, "error: "); fails {
			if err == nil || !strings.Contains(err.Error(), message) {
				t.Errorf("%s: got %v, want %s", args, err, want)
			}
		} else if err != nil || !json.Valid([]byte(out.String())) || !strings.Contains(out.String(), want) {
			t.Errorf("%s: %v; want %s in %s", args, err, want, &out)
		}
	}
}

func TestOnlyAProxyWithItsOwnNetworkGetsAnAdminPort(t *testing.T) {
	address := func(args string) string {
		var out strings.Builder
		cmd := bootstrapCommand("/run/agent.sock")
		cmd.SetArgs(append([]string{}, strings.Fields(args)...))
		cmd.SetOut(&out)
		var bootstrap struct{ Admin struct{ Address any } }
		if err := errors.Join(cmd.Execute(), json.Unmarshal([]byte(out.String()), &bootstrap)); err != nil {
			t.Fatalf("%s: %v", args, err)
		}
		return fmt.Sprint(bootstrap.Admin.Address)
	}
	const port, private = "address:127.0.0.1 portValue:15000", "pipe:map[mode:384 path:/" // 0600
	for args, want := range map[string]string{
		"": port, "--metrics": port, "--waypoint": port, "--inbound 80=81 --envoy-admin 15000": port,
		"--inbound 80=81": private, "--outbound 80=a/b:80 --metrics": private, "--envoy-admin ./admin.sock": private,
		"--envoy-admin /run/envoy/admin.sock": private + "run/envoy/admin.sock]",
		"--inbound 80=81 --envoy-admin off":   "<nil>",
	} {
		if got := address(args); !strings.Contains(got, want) {
			t.Errorf("%s: the address is %s; want %s", args, got, want)
		}
	}
	if one := address("--inbound 80=81"); one != address("--inbound 80=81") || one == address("--inbound 82=83") {
		t.Errorf("%s is not the socket of exactly one proxy", one)
	}
}

func TestBootstrapReplacesNoCertificateWithAnExpiredOne(t *testing.T) {
	dir := t.TempDir()
	old := pkitest.New(t, "a", nil, func(s *pkitest.Spec) { s.NotAfter = time.Now().Add(-time.Second) })
	chain := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: old.Cert.Raw})
	var said strings.Builder
	err := errors.Join(os.WriteFile(dir+"/tls.crt", chain, 0o600), os.WriteFile(dir+"/0.json", []byte("good"), 0o600),
		os.WriteFile(dir+"/tls.key", []byte(pkitest.KeyPEM(old.Key)), 0o600),
		writeCertificateSource(dir+"/0.json", dir, &said))
	source := string(pkitest.Must(os.ReadFile(dir + "/0.json")))
	if err != nil || source != "good" || !strings.Contains(said.String(), "expired at") {
		t.Errorf("the source is %q, after %q and %v", source, &said, err)
	}
}
