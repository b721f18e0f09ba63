package server

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestNoRequestChangesTheNewestFormat(t *testing.T) {
	dir := t.TempDir()
	td := pkitest.Must(trust.ParseDomain("cluster.local"))
	sealer := pkitest.Must(keys.CreateSealer(filepath.Join(dir, "state.key")))
	st := pkitest.Must(store.CreateSQLite(t.Context(), filepath.Join(dir, "state.db")))
	defer st.Close()
	d := document.New()
	d.State(td)
	pkitest.Must(0, st.Create(t.Context(), d.Version, pkitest.Must(d.Encode(sealer))))
	c := formatController{
		Replica: pkitest.Must(replica.Open(t.Context(), replica.Config{Name: "a", Domain: td, Store: st, Sealer: sealer})),
	}
	version := c.Replica.Document().Version
	for q, refusal := range map[*adminv1.ChangeFormatRequest]string{
		{}:             "",
		{DryRun: true}: "",
		{Format: 8}:    "",
		{Format: 16}:   "format 16 is unknown",
	} {
		got, err := c.Change(t.Context(), q)
		if refusal != "" && (err == nil || !strings.Contains(err.Error(), refusal)) {
			t.Errorf("%v: got %v, want %q", q, err, refusal)
		}
		if refusal == "" && (err != nil || got.GetFrom() != 15 || got.GetTo() != 15 || got.GetNewest() != 15) {
			t.Errorf("%v: %v, %v", q, got, err)
		}
	}
	if c.Replica.Document().Version != version {
		t.Error("the state was changed")
	}
}
