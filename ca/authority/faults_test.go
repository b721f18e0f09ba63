package authority

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/durable/durabletest"
	"github.com/chancery-project/chancery/test/process"
)

// checkConsistent checks the state after a fault. The stored document must be the confirmed version (least) or its
// direct successor, a server must start and issue from it, and the audit log must record the active issuer.
func checkConsistent(t *testing.T, name, dir string, c Config, least uint64, before []byte) {
	t.Helper()
	data, version, err := c.Store.Load(t.Context())
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	if version < least || version > least+1 {
		t.Errorf("%s: version %d is stored; %d was confirmed", name, version, least)
	}
	doc, err := document.Decode(data, version, c.Sealer)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	if sum := sha256.Sum256(before); version == least+1 && doc.Previous != hex.EncodeToString(sum[:]) {
		t.Errorf("%s: the document does not follow the one that was confirmed", name)
	}
	k := open(t, c)
	issue(t, k)
	for ref := range doc.KeyRefs() {
		key, err := c.Keys.Open(t.Context(), ref)
		if err == nil {
			err = keys.Check(key)
		}
		if err != nil {
			t.Errorf("%s: key %s: %v", name, ref, err)
		}
	}
	log, err := os.ReadFile(filepath.Join(dir, "audit.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	active, err := doc.Active(c.Domain, document.KindIssuer)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := active.X509()
	if err != nil {
		t.Fatal(err)
	}
	if len(c.Roots) > 0 { // externally signed: the audit log records the import instead of an intent
		if !strings.Contains(string(log), "authority import: issuer "+active.ID) {
			t.Errorf("%s: the audit log does not tell of the import", name)
		}
	} else if !hasIntent(string(log), hex.EncodeToString(cert.SerialNumber.Bytes())) {
		t.Errorf("%s: the audit log lacks the intent of the active issuer", name)
	}
}

// stored returns the current document, encoded as in the store.
func stored(t *testing.T, k *Manager) []byte {
	t.Helper()
	data, err := k.Document().Encode(k.config.Sealer)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func hasIntent(log, serial string) bool {
	for line := range strings.Lines(log) {
		var r audit.Record
		if json.Unmarshal([]byte(line), &r) == nil && r.Event == audit.Intent && r.Serial == serial {
			return true
		}
	}
	return false
}

// quick is like setup, but faster: its profile allows one key type, and each issuer self-check generates a key per
// type.
func quick(t *testing.T, dir string) Config {
	t.Helper()
	c := setup(t, dir)
	p, err := ca.NewProfile("workload", ca.ProfileConfig{KeyTypes: []string{"p256"}})
	if err != nil {
		t.Fatal(err)
	}
	c.Profiles = []*ca.Profile{p}
	return c
}

// Each step of a document change fails in each way, for the renewal of an issuer and for the request and import of an
// externally signed one.
func TestChangeFaultsAtEachStep(t *testing.T) {
	root, rootCert := parentCA(t)
	changes := map[string]struct {
		prepare func(t *testing.T, c *Config)
		do      func(t *testing.T, k *Manager) error
		least   int
	}{
		"renewal": {
			prepare: func(*testing.T, *Config) {},
			do:      func(t *testing.T, k *Manager) error { return k.Renewer.renew(t.Context()) },
			least:   3, // plus two, if the result has been logged by then
		},
		"request and import": {
			prepare: func(_ *testing.T, c *Config) { c.Roots = []*x509.Certificate{rootCert} },
			do: func(t *testing.T, k *Manager) error {
				der, err := k.Requests.ForAdmin(t.Context(), "test", "", false)
				if err != nil {
					return err
				}
				return k.Importer.Import(t.Context(), "test", []*x509.Certificate{answer(t, root, der, time.Hour)})
			},
			least: 6,
		},
	}
	for what, change := range changes {
		one := func(t *testing.T, n int, mode durabletest.Mode) int {
			dir := t.TempDir()
			c := quick(t, dir)
			change.prepare(t, &c)
			if _, err := Init(t.Context(), c, "test"); err != nil {
				t.Fatal(err)
			}
			k, err := load(t.Context(), c)
			if err != nil {
				t.Fatal(err)
			}
			if what == "renewal" {
				k = openAsLeader(t, c)
			} else if err := change.do(t, k); err != nil {
				// import a first issuer, so that the fault has state to damage
				t.Fatal(err)
			}
			d := durabletest.Watch(t, dir)
			d.FailAt(n, mode)
			err = change.do(t, k)
			steps := d.Steps()
			name := fmt.Sprintf("%s: %s (%v)", what, d.Failed(), err)
			confirmed := k.Document().Version
			before := stored(t, k)
			d.FailAt(-1, "")
			if d.Dead() {
				left := d.Copy()
				c = quick(t, left)
				change.prepare(t, &c)
				checkConsistent(t, name, left, c, confirmed, before)
				return steps
			}
			checkConsistent(t, name, dir, c, confirmed, before)
			if err != nil { // a retry succeeds, whether or not the failed change was stored
				if err := change.do(t, k); err != nil {
					t.Errorf("%s: the next try: %v", name, err)
				}
			}
			issue(t, k)
			checkConsistent(t, name, dir, c, k.Document().Version, stored(t, k))
			return steps
		}
		total := one(t, -1, "")
		if total < change.least {
			t.Errorf("%s: only %d steps were seen", what, total)
		}
		for n := range max(total, change.least+2) {
			for _, mode := range durabletest.Modes {
				t.Run(fmt.Sprint(what, " ", n, " ", mode), func(t *testing.T) { one(t, n, mode) })
			}
		}
	}
}

// TestRenewalWithKeyFilesAfterACrash checks that every key that the document refers to is in the key store after a
// crash at any step of a renewal.
func TestRenewalWithKeyFilesAfterACrash(t *testing.T) {
	if !process.Full() {
		t.Skip("each key costs a fifth of a second; set CHANCERY_FULL=1")
	}
	pass := filepath.Join(t.TempDir(), "passphrase")
	if err := os.WriteFile(pass, []byte("correct horse battery staple\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	withFiles := func(t *testing.T, dir string) Config {
		c := quick(t, dir)
		f, err := keys.OpenFiles(keys.FilesConfig{Dir: filepath.Join(dir, "keys"), PassphraseFile: pass})
		if err != nil {
			t.Fatal(err)
		}
		c.Keys = f
		c.KeyType = ca.P256
		return c
	}
	one := func(t *testing.T, n int) int {
		dir := t.TempDir()
		c := withFiles(t, dir)
		if _, err := Init(t.Context(), c, "test"); err != nil {
			t.Fatal(err)
		}
		k := openAsLeader(t, c)
		before := stored(t, k)
		d := durabletest.Watch(t, dir)
		d.FailAt(n, durabletest.Crash)
		err := k.Renewer.renew(t.Context())
		left := d.Copy()
		least := uint64(2) // version 2 records the leader
		if err == nil {
			least = 3
			before = stored(t, k)
		}
		checkConsistent(t, d.Failed(), left, withFiles(t, left), least, before)
		return d.Steps()
	}
	total := one(t, -1)
	if total < 8 {
		t.Errorf("only %d steps were seen", total)
	}
	for n := range total {
		t.Run(fmt.Sprint(n), func(t *testing.T) { one(t, n) })
	}
}
