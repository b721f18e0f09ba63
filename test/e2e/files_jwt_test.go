package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/spiffe/go-spiffe/v2/bundle/jwtbundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"

	"github.com/chancery-project/chancery/test/process"
)

// TestJWTFilesFollowATaint uses the default lifetime, so only the change of keys can cause the refresh.
func TestJWTFilesFollowATaint(t *testing.T) {
	t.Parallel()
	skipShort(t)
	dir := SocketDir(t)
	startDev(t, dir)
	watcher := StartChancery(t, "watch", dir, "svid", "watch", "--socket", "agent.sock", "--jwt", "--audience", "db",
		"--write", "jwt", "--", "echo", "reloaded")
	keyOtherThan := func(old string) (key string) {
		process.Within(t, 2*time.Minute, "the watcher writes a token that its bundle verifies", func() error {
			token, _ := os.ReadFile(filepath.Join(dir, "jwt", "jwt_svid.token"))
			keys, err := jwtbundle.Load(spiffeid.RequireTrustDomainFromString("cluster.local"),
				filepath.Join(dir, "jwt", "jwt_bundle.json"))
			if err == nil {
				_, err = jwtsvid.ParseAndValidate(string(token), keys, []string{"db"})
			}
			if err != nil {
				return err
			}
			if keys.HasJWTAuthority(old) {
				return errors.New("the bundle has the tainted key")
			}
			parsed, err := jose.ParseSignedCompact(string(token), []jose.SignatureAlgorithm{jose.ES256})
			check(t, err)
			key = parsed.Signatures[0].Header.KeyID
			return nil
		})
		return key
	}
	first := keyOtherThan("")
	watcher.WaitLog(t, waitTimeout, "reloaded")
	MustRun(t, "jwt", "taint", first, "-c", filepath.Join(dir, "server.yaml"))
	keyOtherThan(first)
	if strings.Contains(watcher.Log(), "eyJ") {
		t.Error("the watcher printed a token")
	}
}
