package e2e

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestProgramsOfJobsAndPeople runs the config and the commands of the manual's page.
func TestProgramsOfJobsAndPeople(t *testing.T) {
	t.Parallel()
	page := readFile(t, filepath.Join(repoRoot(t), "docs/identities/attestation.md"))
	block := func(heading string) string {
		_, section, _ := strings.Cut(page, "## "+heading+"\n")
		_, code, _ := strings.Cut(strings.Split(section, "```")[1], "\n")
		return code
	}
	keys := tokentest.File(t, tokentest.KeySet(t, "p256"))
	config := strings.NewReplacer(
		"oidc:\n", "oidc:\n      keysFile: "+keys+"\n",
		"jwt: {}", "jwt: {audiences: [{name: deploy, ttl: 1h}]}",
	).Replace(block("Configure the server"))
	var cfg serverYAML
	check(t, yaml.UnmarshalStrict([]byte(config), &cfg))
	cfg.AdminListen = process.FreeAddr(t)
	cfg.Viewers = []string{"spiffe://" + trustDomain + "/people/alice"}
	server := startMachineServer(t, cfg)

	sign := func(claims map[string]any) string {
		now := time.Now()
		claims["sub"] = rand.Text()
		claims["iat"] = now.Unix()
		claims["exp"] = now.Add(time.Hour).Unix()
		return tokentest.Sign(t, "p256", "p256", jose.ES256, claims)
	}
	github := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		json.NewEncoder(w).Encode(map[string]string{"value": sign(map[string]any{
			"iss": "https://token.actions.githubusercontent.com", "aud": r.FormValue("audience"),
			"repository": "acme/shop", "ref": "refs/heads/main",
		})})
	}))
	defer github.Close()
	pin := strings.TrimSpace(MustRun(t, "machine", "ca-pin", "-c", server.Config))

	for path, script := range map[string]string{
		"/ci/acme/shop": block("Enroll a job") + block("Use the identity"),
		"/people/alice": block("Enroll a person") + block("Use the identity") + "chancery whoami | grep viewer\n",
	} {
		dir := SocketDir(t)
		check(t, os.Symlink(ChanceryBinary(t), filepath.Join(dir, "chancery")))
		writeFile(t, filepath.Join(dir, "id-token"), sign(map[string]any{
			"iss": "https://login.example.com", "aud": "chancery-people", "email": "alice@example.com",
		}), 0o600)
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		shell := exec.CommandContext(ctx, "bash", "-ec", "trap 'kill $!; wait' EXIT\n"+script+`ln -s "$dir" out`)
		shell.Dir = dir
		shell.WaitDelay = time.Second
		shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
		shell.Env = []string{
			"PATH=" + dir + ":" + os.Getenv("PATH"), "TMPDIR=" + dir, "HOME=" + dir,
			"ACTIONS_ID_TOKEN_REQUEST_URL=" + github.URL, "ACTIONS_ID_TOKEN_REQUEST_TOKEN=secret",
			"SERVER=" + server.Listen, "PIN=" + pin, "CHANCERY_ADMIN=tls://" + cfg.AdminListen,
		}
		if out, err := shell.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", path, err, out)
		}
		pair := pkitest.Must(tls.LoadX509KeyPair(dir+"/out/tls/svid.pem", dir+"/out/tls/svid_key.pem"))
		token := pkitest.Must(jwtsvid.ParseInsecure(readFile(t, dir+"/out/jwt/jwt_svid.token"), []string{"deploy"}))
		if pair.Leaf.URIs[0].Path != path || token.ID.Path() != path {
			t.Errorf("%s got a certificate of %s, and a token of %s", path, pair.Leaf.URIs[0], token.ID)
		}
		if lifetime := token.Claims["exp"].(float64) - token.Claims["iat"].(float64); lifetime != 3600 {
			t.Errorf("the token lasts %v s, and its audience has 1h", lifetime)
		}
	}
}
