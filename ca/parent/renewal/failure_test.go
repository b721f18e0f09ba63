package renewal

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/trust"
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
	state := pkitest.Must(store.CreateSQLite(t.Context(), filepath.Join(dir, "state.db")))
	defer state.Close()
	log := pkitest.Must(audit.Open(filepath.Join(dir, "audit.jsonl")))
	defer log.Close()
	var logged strings.Builder
	c := authority.Config{
		Domain: pkitest.Must(trust.ParseDomain("cluster.local")), Store: state, Log: log,
		Sealer:   pkitest.Must(keys.CreateSealer(filepath.Join(dir, "state.key"))),
		Logger:   slog.New(slog.NewTextHandler(&logged, nil)),
		Profiles: []*ca.Profile{ca.ServerProfile()}, Plugged: &authority.Plugged{Dir: dir, Layout: plugged.CACerts},
	}
	pkitest.Must(authority.Init(t.Context(), c, "test"))

	r := &Renewer{config: Config{Authority: pkitest.Must(authority.Open(t.Context(), c)), Logger: c.Logger}}
	r.logFailure(errors.New("the parent is down"), time.Second)
	if !strings.Contains(logged.String(), "the current issuer remains active") {
		t.Errorf("the log has no warning:\n%s", &logged)
	}
}
