package renewal

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// A rotation from a root that issues directly to a parent asks that parent while the active issuer has no chain.
func TestFailureWhileARootIssuesDirectly(t *testing.T) {
	dir := t.TempDir()
	root := pkitest.New(t, "root", nil)
	for name, text := range pkitest.CACerts([]*pkitest.CA{root}, root) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var logged strings.Builder
	server := catest.New(t, func(c *authority.Config) {
		c.Logger = slog.New(slog.NewTextHandler(&logged, nil))
		c.Plugged = &authority.Plugged{Dir: dir, Layout: plugged.CACerts}
	}).Open("server")

	r := &Renewer{config: Config{Authority: server.Authority, Logger: server.Config.Logger}}
	r.logFailure(errors.New("the parent is down"), time.Second)
	if !strings.Contains(logged.String(), "the current issuer remains active") {
		t.Errorf("the log has no warning:\n%s", &logged)
	}
}
